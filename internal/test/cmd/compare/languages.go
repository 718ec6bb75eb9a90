package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// programsDir holds a program for each language. It is relative to the repository's root.
//
// A program's last arguments are "distlock", which takes its settings from the client variables, or "redis ADDRESS". For each line "CALLERS MILLISECONDS"
// on its standard input, that many callers each acquire and release their own lock for that long. It then prints the number of pairs.
const programsDir = "internal/test/cmd/compare/programs/"

// program is the benchmark for one language and kind of caller.
type program struct {
	language, caller string
	callers          []int
	warmUp           time.Duration // for the connections and the just-in-time compiler
	args             []string
}

var programs = []program{
	{"Python", "thread", []int{1, 16, 64}, time.Second, []string{programsDir + "python/.venv/bin/python", programsDir + "python/pairs.py", "threads"}},
	{"Python", "task", []int{1, 16, 64, 512}, time.Second, []string{programsDir + "python/.venv/bin/python", programsDir + "python/pairs.py", "asyncio"}},
	{"TypeScript", "task", []int{1, 64}, 4 * time.Second, []string{"node", programsDir + "typescript/build/pairs.js"}},
	{"Java", "thread", []int{1, 64}, 35 * time.Second, []string{"java", "@" + programsDir + "java/pairs/target/options", "compare.Pairs"}},
}

// buildPrograms checks what the programs need, and runs build.sh with args.
func buildPrograms(ctx context.Context, o *options, args ...string) error {
	err := cmp.Or(
		require(o.builds[0].path, "run make build"),
		require(programsDir+"build.sh", "run compare in the repository's root"),
		require("redis-server", "put it on your PATH"),
		require("python3", "install it with its venv module"))
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "building the client programs")
	cmd := exec.CommandContext(ctx, programsDir+"build.sh", args...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", cmd.Path, err)
	}
	return nil
}

func aboutRounds(o *options, d time.Duration) string {
	return fmt.Sprintf("medians of %s of %v, Redis %s", counted(o.rounds, "round"), d, version("redis-server", "--version"))
}

// measureLanguages runs the language comparison with the first distlock binary.
func measureLanguages(ctx context.Context, o *options) (languageReport, error) {
	d := cmp.Or(o.duration, time.Second)
	r := languageReport{About: fmt.Sprintf("%s, %v added to each sync, %s", aboutMachine(), o.syncDelay, aboutRounds(o, d))}
	if err := cmp.Or(require("npm", "install Node.js 26 with npm"), require("mvn", "install JDK 25 with Maven")); err != nil {
		return r, err
	}
	if err := buildPrograms(ctx, o); err != nil {
		return r, err
	}
	for _, p := range programs {
		rows, err := p.measure(ctx, o, d)
		if err != nil {
			return r, fmt.Errorf("%s: %w", p.language, err)
		}
		r.Rows = append(r.Rows, rows...)
	}
	return r, nil
}

// languageReport holds the results of the language comparison.
type languageReport struct {
	About string        `json:"about"`
	Rows  []languageRow `json:"rows"`
}

// The setups of the language comparison.
const (
	secureDistlock = iota
	plainDistlock
	plainRedis
	setups
)

// languageRow holds its figures by setup, and then by round.
type languageRow struct {
	Title string                  `json:"title"`
	Rates [setups][]float64       `json:"rates"` // pairs per second
	CPU   [setups][]time.Duration `json:"cpu"`   // of the client, per pair
}

func (c languageReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n", c.About)
	fmt.Fprintln(&out, "| | Pairs/s, secure | Pairs/s, plaintext | Pairs/s, plaintext Redis | Client CPU per pair, secure | Client CPU per pair, plaintext |")
	fmt.Fprintln(&out, "|---|---|---|---|---|---|")
	for _, r := range c.Rows {
		secure, plain := median(r.CPU[secureDistlock]), median(r.CPU[plainDistlock])
		english.Fprintf(&out, "| %s | %.0f | %.0f | %.0f | %d µs (%.2fx) | %d µs |\n",
			r.Title, median(r.Rates[secureDistlock]), median(r.Rates[plainDistlock]), median(r.Rates[plainRedis]),
			secure.Microseconds(), float64(secure)/float64(plain), plain.Microseconds())
	}
	return out.String()
}

func (languageReport) figure() figure {
	return figure{marker: "<!-- made by make compare: languages -->"}
}
