//go:build unix

// Command mutants measures the tests: it plants one known bug at a time, by an
// overlay that leaves the working tree alone, and runs the layer of tests that must
// catch it. Results are kept while the tree stays the same, so an interrupted run
// continues where it ended.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// layers are the arguments of `go test` that run each layer.
// rapid must leave no file of a failure: it would be in the working tree.
var layers = map[string][]string{
	"machine":     {"./lease/machine", "-args", "-rapid.nofailfile"},
	"manager":     {"./lease", "-args", "-rapid.nofailfile"},
	"simulation":  {"./internal/test/sim", "-run", "TestSeeds", "-args", "-explore", "30s"},
	"client":      {"./client"},
	"conformance": {"./client/conformance"},
	"clients":     {"./internal/test/sim", "-run", "TestRealClients|TestFarAway"},
	"replica":     {"./internal/replica", "-timeout", "4m"},
	"crashes":     {"./internal/test/e2e", "-run", "TestEveryAcknowledgement"},
	"transport":   {"./transport"},
	"auth":        {"./internal/auth", "-args", "-rapid.nofailfile"},
	"files":       {"./internal/userfile"},
	"server":      {"./transport", "./internal/bound", "./internal/gateway", "./internal/server"},
	"commands":    {"./cmd/distlock", "-run", "TestScripts/bad|TestScripts/environment|TestScripts/lock|TestScripts/output"},
	"run":         {"./cmd/distlock", "-run", "TestRunExitCodeAndRelease|TestScripts/recall|TestScripts/run"},
	"supervise":   {"./internal/supervise", "-timeout", "1m"},
	"terminal":    {"./internal/test/e2e", "-run", "TestTerminalSuspend|TestTerminalComesBack"},
	"fence":       {"./fence", "./fence/fencetest"},
}

func main() {
	match := flag.String("run", "", "only the bugs whose layer or name matches")
	within := flag.Duration("within", 0, "end after this time, with the bugs in random order (default: run all)")
	flag.Bool("gate", true, "has no effect: only the layer that must catch a bug is run")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *match, *within); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(interrupted context.Context, match string, within time.Duration) error {
	pattern, err := regexp.Compile(match)
	if err != nil {
		return err
	}
	ctx := interrupted
	if within > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, within)
		defer cancel()
		rand.Shuffle(len(mutants), func(i, j int) { mutants[i], mutants[j] = mutants[j], mutants[i] })
	}
	var caught, survived, leftOut int
	for _, m := range mutants {
		if !pattern.MatchString(m.by + " " + m.name) {
			continue
		}
		began := time.Now()
		verdict, err := m.verdict(ctx)
		switch {
		case ctx.Err() != nil:
			leftOut++
			continue
		case err != nil:
			return fmt.Errorf("%s: %w", m.name, err)
		case verdict == "caught":
			caught++
		default:
			survived++
		}
		fmt.Printf("%-8s %4.0fs  %-11s  %s\n", verdict, time.Since(began).Seconds(), m.by, m.name)
	}
	fmt.Printf("%d planted bugs caught, %d not caught, %d left out\n", caught, survived, leftOut)
	switch {
	case survived > 0:
		return fmt.Errorf("%d planted bugs are not caught by their layer", survived)
	case interrupted.Err() != nil:
		return errors.New("interrupted")
	}
	return nil
}

// resultsFile has the results for one state of the tree.
const resultsFile = ".bench/mutants.json"

type results struct {
	Tree     string
	Verdicts map[string]string
}

// verdict returns "caught" or "SURVIVED", from an earlier run if the tree is the same.
func (m mutant) verdict(ctx context.Context) (string, error) {
	tree, err := treeDigest()
	if err != nil {
		return "", err
	}
	var known results
	if text, err := os.ReadFile(resultsFile); err == nil {
		json.Unmarshal(text, &known) // a damaged file has no results
	}
	if known.Tree != tree || known.Verdicts == nil {
		known = results{tree, make(map[string]string)}
	}
	key := fmt.Sprintf("%q", append([]string{m.old, m.new}, layers[m.by]...))
	if v := known.Verdicts[key]; v != "" {
		return v, nil
	}
	verdict, err := m.test(ctx)
	if err != nil {
		return "", err
	}
	if now, err := treeDigest(); err != nil || now != tree { // somebody edits it: the result may be of either
		return verdict, err
	}
	known.Verdicts[key] = verdict
	text, err := json.Marshal(known)
	if err == nil {
		err = errors.Join(os.MkdirAll(filepath.Dir(resultsFile), 0o755), os.WriteFile(resultsFile, text, 0o644))
	}
	return verdict, err
}

// treeDigest covers the Go version and all files that git does not ignore, except
// this directory: tests read documents and other packages' sources too.
func treeDigest() (string, error) {
	list, err := exec.Command("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", ".", ":!internal/test/mutants").Output()
	if err != nil {
		return "", fmt.Errorf("git ls-files: %w", err)
	}
	digest := sha256.New()
	fmt.Fprintln(digest, runtime.Version())
	for name := range strings.SplitSeq(string(list), "\x00") {
		if text, err := os.ReadFile(name); err == nil { // it may have been deleted
			fmt.Fprintf(digest, "%q %x\n", name, sha256.Sum256(text))
		}
	}
	return fmt.Sprintf("%x", digest.Sum(nil)), nil
}

// test plants the bug and runs its layer.
func (m mutant) test(ctx context.Context) (verdict string, err error) {
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	overlay, err := m.plant(dir)
	if err != nil {
		return "", err
	}
	// A bug that makes a test hang is caught too; but a layer that is slower than this
	// would seem to catch everything.
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-vet=off", "-count=1", "-failfast", "-timeout", "5m"}, layers[m.by]...)...)
	// The overlay also applies to what tests build themselves.
	cmd.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	switch {
	case ctx.Err() != nil: // which has killed the tests
		return "", ctx.Err()
	case cmd.ProcessState == nil:
		return "", err
	case cmd.ProcessState.Success():
		return "SURVIVED", nil
	case notRun.Match(out):
		return "", fmt.Errorf("the tests did not run:\n%s", out)
	}
	return "caught", nil
}

// notRun matches what `go test` says when it failed for another reason than a test.
var notRun = regexp.MustCompile(`\[(build|setup) failed\]|flag provided but not defined`)

// plant writes the file with the bug, and the overlay that puts it in place.
func (m mutant) plant(dir string) (overlay string, err error) {
	all, err := sources(".")
	if err != nil {
		return "", err
	}
	place, text, err := m.mutate(all)
	if err != nil {
		return "", err
	}
	file, overlay := filepath.Join(dir, "mutant.go"), filepath.Join(dir, "overlay.json")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{place: file}})
	if err != nil {
		return "", err
	}
	return overlay, errors.Join(os.WriteFile(file, text, 0o600), os.WriteFile(overlay, replace, 0o600))
}

// sources returns the module's files in which bugs may be, by their absolute paths.
func sources(root string) (map[string][]byte, error) {
	list, err := exec.Command("git", "-C", root, "ls-files", "-z", "--", "*.go", ":!*_test.go", ":!internal/test/mutants").Output()
	if err != nil {
		return nil, fmt.Errorf("git ls-files: %w", err)
	}
	all := make(map[string][]byte)
	for name := range strings.SplitSeq(strings.TrimSuffix(string(list), "\x00"), "\x00") {
		file, err := filepath.Abs(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		if all[file], err = os.ReadFile(file); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// mutate returns the path of the file that has the text to change, and the file with the
// bug in it.
func (m mutant) mutate(all map[string][]byte) (place string, text []byte, err error) {
	found := 0
	for file, content := range all {
		if n := bytes.Count(content, []byte(m.old)); n > 0 {
			found += n
			place, text = file, bytes.Replace(content, []byte(m.old), []byte(m.new), 1)
		}
	}
	if found != 1 {
		return "", nil, fmt.Errorf("the text to change is in the module %d times: update the planted bug", found)
	}
	return place, text, nil
}
