//go:build linux

// Package kubernetes tests the Helm chart and the manifests that are rendered from it, and the
// controller in docs/recipes.md. It is a separate module, to keep Helm and Kubernetes out of the
// core go.mod.
//
// The life cycle tests run the real binary as the decoded manifests describe it. Each pod has its
// own network and mount namespaces, and no namespace has a route to the machine's network:
//
//	test -> node (DNS, Service proxy, probes, clients) -- bridge -- pod, pod, pod
//
// The tests act as the StatefulSet controller. They do not simulate scheduling, eviction, probe
// thresholds or DNS caches. They need root and the ip command.
//
// To regenerate docs/deploy/kubernetes, run this in the module's directory:
//
//	go test -run TestManifestsAreUpToDate -rewrite
package kubernetes

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
)

const repository = "../../../.."

var binary string // the path of distlock

// init reserves the main thread, because a namespace needs a thread that can exit.
func init() { runtime.LockOSThread() }

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "8") // the tests mostly wait for their servers
	flag.Parse()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "distlock-kubernetes")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binary, err = build.Distlock(dir)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// must fails the test on the first error.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}
