// Command explorer runs the explorations one after another, each for its share of a time
// budget. If none fails, it records the run for the git tree that it tested:
//
//	go run ./internal/test/cmd/explorer -budget 2h
//
// The record is a git note on the tree (refs/notes/explored), and a release requires one. With
// -check, the command only reports whether the tree has a record.
package main

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// minBudget is the smallest budget for which a run is recorded.
const minBudget = 2 * time.Hour

const notes = "--ref=explored"

func main() {
	budget := flag.Duration("budget", minBudget, "total time for all layers")
	match := flag.String("run", "", "run only the layers whose name matches this regular expression")
	check := flag.Bool("check", false, "only report whether this tree has a recorded run")
	flag.Parse()
	err := checkRecord()
	if !*check {
		err = run(*budget, *match)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "explorer:", err)
		os.Exit(1)
	}
}

func run(budget time.Duration, match string) error {
	pattern, err := regexp.Compile(match)
	if err != nil {
		return err
	}
	var chosen []layer
	shares := 0
	for _, l := range layers {
		if pattern.MatchString(l.name) {
			chosen, shares = append(chosen, l), shares+l.share
		}
	}
	if len(chosen) == 0 {
		return fmt.Errorf("no layer matches %q", match)
	}
	tree, err := cleanTree()
	if err != nil {
		fmt.Fprintln(os.Stderr, "explorer: this run will not be recorded:", err)
	}
	var record strings.Builder
	out := io.MultiWriter(os.Stdout, &record)
	failed := 0
	for _, l := range chosen {
		part := max(budget*time.Duration(l.share)/time.Duration(shares), l.minTime).Round(time.Second)
		fmt.Printf("== %s, for %v\n", l.name, part)
		began := time.Now()
		log, err := l.explore(part)
		state := "no failure"
		if err != nil {
			failed++
			state = fmt.Sprintf("FAILED (%v), see %s", err, log)
		}
		fmt.Fprintf(out, "%-18s %8v  %s\n", l.name, time.Since(began).Round(time.Second), state)
	}
	switch {
	case failed > 0:
		return fmt.Errorf("%d of %d layers failed", failed, len(chosen))
	case tree == "" || len(chosen) < len(layers) || budget < minBudget:
		return nil
	}
	return git(nil, "notes", notes, "add", "-f", "-m", record.String(), tree)
}

// explore runs the layer and returns the path of its log file.
func (l layer) explore(part time.Duration) (log string, err error) {
	dir := filepath.Join(".bench", "explored")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	log = filepath.Join(dir, strings.ReplaceAll(l.name, " ", "-")+".log")
	file, err := os.Create(log)
	if err != nil {
		return log, err
	}
	defer file.Close()
	cmd := exec.Command("bash", "-c", strings.ReplaceAll(l.command, "$TIME", part.String()))
	replay := &replayCollector{}
	cmd.Stdout = io.MultiWriter(file, replay)
	cmd.Stderr = cmd.Stdout
	err = cmd.Run()
	os.Stdout.Write(replay.found.Bytes())
	if err != nil && strings.HasPrefix(l.name, "fuzz ") && failedOnlyByTimeout(log) {
		err = nil
	}
	return log, err
}

// failedOnlyByTimeout reports whether a fuzz test failed only because its time ran out
// (golang/go#75804).
func failedOnlyByTimeout(log string) bool {
	text, err := os.ReadFile(log)
	return err == nil && bytes.Contains(text, []byte("context deadline exceeded")) && !bytes.Contains(text, []byte("Failing input"))
}

// replayCollector is a writer that collects the lines that say how to replay a failure.
type replayCollector struct {
	rest  []byte
	found bytes.Buffer
}

func (r *replayCollector) Write(p []byte) (int, error) {
	r.rest = append(r.rest, p...)
	for {
		line, rest, ok := bytes.Cut(r.rest, []byte("\n"))
		if !ok {
			return len(p), nil
		}
		if bytes.Contains(line, []byte("to replay this seed: ")) {
			r.found.Write(append(bytes.TrimSpace(line), '\n'))
		}
		r.rest = rest
	}
}

// cleanTree returns the ID of HEAD's tree. It fails if there are uncommitted changes.
func cleanTree() (string, error) {
	var changed, tree strings.Builder
	if err := errors.Join(git(&changed, "status", "--porcelain"), git(&tree, "rev-parse", "HEAD^{tree}")); err != nil {
		return "", err
	}
	if changed.Len() > 0 {
		return "", errors.New("there are uncommitted changes")
	}
	return strings.TrimSpace(tree.String()), nil
}

// checkRecord returns an error unless the tree has a recorded run.
func checkRecord() error {
	tree, err := cleanTree()
	if err != nil {
		return err
	}
	if err := git(os.Stdout, "notes", notes, "show", tree); err != nil {
		return fmt.Errorf("tree %.12s has no recorded run: run make explore BUDGET=%v", tree, minBudget)
	}
	return nil
}

func git(out io.Writer, args ...string) error {
	cmd := exec.Command("git", args...)
	var stderr strings.Builder
	cmd.Stdout, cmd.Stderr = out, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("git %s: %s", args[0], cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return nil
}
