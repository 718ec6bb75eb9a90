// Package testenv keeps the developer's DISTLOCK_ variables and proxy settings away from tests, and from the programs that they start.
// It does not hide the developer's files, such as saved contexts.
package testenv

import (
	"os"
	"slices"
	"strings"
)

// savedSuffix is appended to the name of a proxy variable, so that only Proxies finds it.
const savedSuffix = "_FOR_DOWNLOADS"

// Clean removes the DISTLOCK_ variables, except the tests' own DISTLOCK_TEST_ ones, and hides the proxy variables.
// Call it from init, because net/http reads the proxy variables only once. It does nothing if a test has started
// this binary as a child process, because that test has chosen the child's variables.
func Clean() {
	startedByGoTest := slices.Contains(os.Args[1:], "-test.paniconexit0")
	if !startedByGoTest {
		return
	}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		switch {
		case isProxy(name):
			os.Setenv(name+savedSuffix, value)
			os.Unsetenv(name)
		case configuresDistlock(name):
			os.Unsetenv(name)
		}
	}
}

// Proxies returns the proxy variables that Clean has hidden, as NAME=VALUE pairs. Add them to the environment of a command that may download something.
func Proxies() []string {
	var proxies []string
	for _, variable := range os.Environ() {
		savedName, value, _ := strings.Cut(variable, "=")
		name, isSaved := strings.CutSuffix(savedName, savedSuffix)
		if isSaved && isProxy(name) {
			proxies = append(proxies, name+"="+value)
		}
	}
	return proxies
}

func isProxy(name string) bool {
	return slices.Contains([]string{"http_proxy", "https_proxy", "all_proxy", "no_proxy", "grpc_proxy", "no_grpc_proxy"}, strings.ToLower(name))
}

func configuresDistlock(name string) bool {
	name = strings.TrimPrefix(name, "_") // distlock run passes such variables to its command
	return strings.HasPrefix(name, "DISTLOCK_") && !strings.HasPrefix(name, "DISTLOCK_TEST_")
}
