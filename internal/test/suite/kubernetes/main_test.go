//go:build linux

// Package kubernetes tests the Helm chart on a real cluster, and the controller in docs/recipes.md.
// It is a separate module, to keep the controller's libraries out of the core go.mod.
//
// TestCluster drives the helm and kubectl programs. Each of its scenarios has its own namespaces:
//
//	test -> helm, kubectl -> release (the members) <- client (a pod that holds a lock)
//
// docs/dev/testing.md says how to provide the cluster. internal/test/suite/chart has the tests that need none.
package kubernetes

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/build"
)

const repository = "../../../.."

var binary string // the path of distlock

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "9") // the tests mostly wait for their servers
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

// poll waits for a condition without a deadline.
func poll(condition func() bool) {
	for !condition() {
		time.Sleep(50 * time.Millisecond)
	}
}

// readDoc returns a file in docs/.
func readDoc(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, "docs", name))
	must(t, err)
	return string(text)
}

// docBlock returns the code block of a page in docs/ that opens with this info string.
func docBlock(t *testing.T, name, info string) string {
	t.Helper()
	_, block, found := strings.Cut(readDoc(t, name), "```"+info+"\n")
	if !found {
		t.Fatalf("docs/%s has no block %q", name, info)
	}
	block, _, _ = strings.Cut(block, "```")
	return block
}
