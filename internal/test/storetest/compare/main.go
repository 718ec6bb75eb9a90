// Command compare benchmarks distlock against Redis and etcd. It starts its own servers, runs
// `distlock bench`, and regenerates the plot and the table in docs/performance.md.
//
//	make compare
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/bench"
	"github.com/distlock/distlock/internal/test/storetest/servers"
)

// comparison holds the results of all runs.
type comparison struct {
	About string `json:"about"` // the machine and the versions
	Runs  []run  `json:"runs"`
}

// run is one run of `distlock bench`.
type run struct {
	Workers int            `json:"workers"`
	Durable bool           `json:"durable"` // every service syncs to disk before it responds
	Results []bench.Result `json:"results"`
}

func main() {
	distlock := flag.String("distlock", "", "path to the distlock binary")
	docs := flag.String("docs", "", "path to the docs directory")
	each := flag.Duration("duration", 10*time.Second, "duration of each measurement")
	kept := flag.String("results", "", "file in which to store the results")
	draw := flag.Bool("draw", false, "draw the existing -results file without measuring")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var err error
	if !*draw {
		err = measure(ctx, *distlock, *each, *kept)
	}
	if err = cmp.Or(err, publish(*kept, *docs)); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func measure(ctx context.Context, distlock string, each time.Duration, to string) error {
	c := comparison{About: fmt.Sprintf("%s, %d CPUs", time.Now().Format("2 January 2006"), runtime.NumCPU())}
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		c.About += ", initial load " + strings.Fields(string(load))[0]
	}
	type group struct {
		durable bool
		server  *servers.Server
		peers   []string
	}
	var groups []group
	for _, durable := range []servers.Durable{true, false} {
		server, err := servers.Distlock(distlock, durable)
		if err != nil {
			return err
		}
		defer server.Stop()
		g := group{durable: bool(durable), server: server}
		for _, peer := range []struct {
			name, program string
			start         func() (*servers.Server, error)
		}{
			{"etcd", "etcd", servers.Etcd},
			{"Redis", "redis-server", func() (*servers.Server, error) { return servers.Redis(durable) }},
		} {
			if peer.name == "etcd" && !g.durable {
				continue // etcd has no in-memory mode
			}
			s, err := peer.start()
			var missing *servers.Missing
			if errors.As(err, &missing) {
				fmt.Fprintf(os.Stderr, "skipping %s, which is not installed; run apt-get install %s\n", missing.Name, missing.Debian)
				continue
			}
			if err != nil {
				return err
			}
			defer s.Stop()
			g.peers = append(g.peers, strings.ToLower(peer.name)+"://"+s.DSN)
			if g.durable {
				c.About += ", " + peer.name + " " + version(peer.program)
			}
		}
		if len(g.peers) > 0 {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return errors.New("nothing to compare with; install Redis or etcd")
	}
	for _, workers := range []int{1, 64, 512} {
		for _, g := range groups {
			args := []string{"bench", "--workers", fmt.Sprint(workers), "--duration", each.String(),
				"--endpoints", g.server.DSN, "--beside", strings.Join(g.peers, ","), "-o", "json"}
			fmt.Fprintln(os.Stderr, "distlock", strings.Join(args, " "))
			cmd := exec.CommandContext(ctx, distlock, args...)
			cmd.Stderr = os.Stderr
			out, err := cmd.Output()
			if err != nil {
				return fmt.Errorf("distlock bench: %w", err)
			}
			r := run{Workers: workers, Durable: g.durable}
			if err := json.Unmarshal(out, &r); err != nil {
				return err
			}
			c.Runs = append(c.Runs, r)
		}
	}
	text, err := json.MarshalIndent(c, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o644)
}

// version returns the version number that a program reports, such as 3.4.23.
func version(program string) string {
	out, _ := exec.Command(program, "--version").Output()
	return string(regexp.MustCompile(`\d+(\.\d+)+`).Find(out))
}

// These markers delimit the generated part of docs/performance.md.
const (
	begin = "<!-- made by make compare -->\n"
	end   = "<!-- until here -->"
)

// publish writes the plot and the table.
func publish(from, docs string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	var c comparison
	if err := json.Unmarshal(text, &c); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(docs, "comparison.svg"), plot(c), 0o644); err != nil {
		return err
	}
	page := filepath.Join(docs, "performance.md")
	if text, err = os.ReadFile(page); err != nil {
		return err
	}
	before, rest, ok := bytes.Cut(text, []byte(begin))
	_, after, ok2 := bytes.Cut(rest, []byte(end))
	if !ok || !ok2 {
		return fmt.Errorf("%s has no markers for the table; add %q and %q", page, strings.TrimSpace(begin), end)
	}
	return os.WriteFile(page, fmt.Appendf(nil, "%s%s%s%s%s", before, begin, table(c), end, after), 0o644)
}
