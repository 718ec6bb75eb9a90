// Command explorer runs the explorations one after another, each for its share of a time budget:
//
//	go run ./internal/test/cmd/explorer -budget 2h
//
// It records each layer's success for the files that the layer builds or reads, and skips the
// layers that have already passed on them. The records are git notes (refs/notes/explored), and a
// release requires one for every layer. With -check, the command only reports whether they exist.
package main

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// releaseBudget is the budget that a release requires.
const releaseBudget = 2 * time.Hour

func main() {
	budget := flag.Duration("budget", releaseBudget, "total time for all layers")
	match := flag.String("run", "", "run only the layers whose name matches this regular expression, even if they have passed")
	check := flag.Bool("check", false, "only report whether every layer has passed on these files")
	flag.Parse()
	var err error
	if *check {
		err = checkRecords(layers)
	} else {
		err = run(layers, *budget, *match)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "explorer:", err)
		os.Exit(1)
	}
}

func run(all []layer, budget time.Duration, match string) error {
	pattern, err := regexp.Compile(match)
	if err != nil {
		return err
	}
	chosen := slices.DeleteFunc(slices.Clone(all), func(l layer) bool { return !pattern.MatchString(l.name) })
	if len(chosen) == 0 {
		return fmt.Errorf("no layer matches %q", match)
	}
	failed := 0
	for _, l := range chosen {
		if !l.runAndRecord(l.partOf(budget, chosen), match == "") {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d layers failed", failed, len(chosen))
	}
	return nil
}

// runAndRecord reports whether the layer has passed.
func (l layer) runAndRecord(part time.Duration, maySkip bool) bool {
	before, err := l.record()
	if maySkip && err == nil && before.passed() >= part {
		fmt.Printf("%-18s %8s  has already passed on these files\n", l.name, "-")
		return true
	}
	fmt.Printf("== %s, for %v\n", l.name, part)
	began := time.Now()
	log, failure := l.explore(part)
	state := "no failure"
	if failure != nil {
		state = fmt.Sprintf("FAILED (%v), see %s", failure, log)
	}
	fmt.Printf("%-18s %8v  %s\n", l.name, time.Since(began).Round(time.Second), state)
	after, err := l.record()
	if err == nil && after != before {
		err = fmt.Errorf("the files of %s changed meanwhile", l.name)
	}
	if err == nil {
		err = before.save(part, failure == nil)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "explorer: this result is not recorded:", err)
	}
	return failure == nil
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
