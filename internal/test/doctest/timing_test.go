//go:build linux

package doctest

import "strings"

// relaxTimings lengthens the durations in the docs that may be too short on a busy machine.
var relaxTimings = strings.NewReplacer(
	"--ttl 5s", "--ttl 15s", "client.TTL(2*time.Second)", "client.TTL(10*time.Second)", // time for a holder to renew its lease
	`trap "sleep 2;`, `trap "sleep 5;`, // time for a second run to report that it is waiting
	"curl -s -m 1 ", "curl -s -m 5 ", // time for a request to be queued
	"sleep 0.5; cat events", "until grep -q granted events; do sleep 0.1; done; cat events",
)

// postconditions maps commands that take effect asynchronously to a shell condition. The session
// waits for that condition, because the next command in the docs depends on it.
var postconditions = map[string]string{
	"./distlock --data-dir demo 2>server.log &": "grep -q leading server.log",
	"lead 10.0.0.8:8080 &":                      "distlock lock get scheduler | grep -q ^waits",
	"distlock cluster transfer n2":              "distlock lock ls --consistency stale --endpoints 127.0.0.1:6441 | grep -q orders/42",
	"curl -sN 'localhost:50080/v1/locks/watch?prefix=orders/&fromRevision=1' >events &": "grep -q 'id: 0' events",
}
