// Package explore drives explorations, which are tests that search random schedules for bugs.
//
// `go test` runs each exploration at its smallest size with fixed seeds, to show that it still
// works. `make explore` gives each one a share of a time budget, which it spends on random
// seeds. A failure prints the command that replays its seed.
package explore

import (
	"flag"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var (
	budget = flag.Duration("explore", 0, "explore random seeds for this long; 0 runs only the fixed seeds, at the smallest size")
	only   = flag.Uint64("seed", 0, "explore only this seed")
)

var (
	binaryStarted           = time.Now()
	warnings      io.Writer = os.Stdout
)

// Long reports whether the exploration should run at more than its smallest size.
func Long() bool { return *budget > 0 || *only > 0 }

// Seeds yields the seeds 1 to smallest, and then random seeds until the time budget is spent.
// It stops as soon as the test fails.
func Seeds(t testing.TB, smallest int) iter.Seq[uint64] {
	t.Helper()
	return func(yield func(uint64) bool) {
		began, played, seed := time.Now(), 0, uint64(0)
		defer func() { // also runs when t.FailNow exits the goroutine
			if t.Failed() && seed > 0 {
				t.Logf("to replay this seed: %s", Command(t, seed))
			}
			if Long() {
				t.Logf("explored %d seeds in %v", played, time.Since(began).Round(time.Second))
			}
		}()
		for {
			seed = uint64(played + 1)
			switch {
			case *only > 0:
				seed = *only
			case played >= smallest:
				seed = rand.Uint64()>>1 | 1<<32 // never collides with a fixed seed
			}
			proceed := playSeed(t, seed, yield)
			played++
			if !proceed || t.Failed() || *only > 0 || played >= smallest && time.Since(began) >= *budget {
				return
			}
		}
	}
}

// playSeed prints the seed's replay command if the test binary is about to time out, because a timeout runs no deferred calls.
func playSeed(t testing.TB, seed uint64, play func(uint64) bool) bool {
	timeout := flag.Lookup("test.timeout").Value.(flag.Getter).Get().(time.Duration)
	if Long() && timeout > 0 {
		warning := time.AfterFunc(timeout-time.Since(binaryStarted)-time.Second, func() {
			fmt.Fprintf(warnings, "about to time out; to replay this seed: %s\n", Command(t, seed))
		})
		defer warning.Stop()
	}
	return play(seed)
}

// Command returns the command that replays a seed of the test. It repeats the test's own flags.
func Command(t testing.TB, seed uint64) string {
	test, _, _ := strings.Cut(t.Name(), "/")
	command := fmt.Sprintf("go test -tags full ./%s -run '^%s$' -count=1 -timeout 0 -args -seed %d", packageDir(), test, seed)
	flag.Visit(func(f *flag.Flag) {
		ofLibrary := strings.Contains(f.Name, ".") // such as test.v or rapid.seed
		if !ofLibrary && f.Name != "explore" && f.Name != "seed" {
			command += fmt.Sprintf(" -%s='%s'", f.Name, f.Value)
		}
	})
	return command
}

// packageDir returns the directory of the package under test, relative to its module root.
func packageDir() string {
	here, err := os.Getwd()
	if err != nil {
		return "."
	}
	for root := here; ; root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			dir, _ := filepath.Rel(root, here)
			return filepath.ToSlash(dir)
		}
		if root == filepath.Dir(root) {
			return "."
		}
	}
}
