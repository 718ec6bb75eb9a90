// Package conformance is the test suite that every distlock client must pass, in any
// language. The client under test is wrapped in a small program that reads and writes one
// JSON object per line; see README.md. Each script in the scenarios directory sends commands
// to that program, injects faults between it and a real server, and checks the results.
package conformance
