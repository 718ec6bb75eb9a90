//go:build full && linux

package faults

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/suite/faults/rival"
)

// buildRival builds a rival that uses the client of an earlier commit, and returns its path.
func buildRival(t *testing.T, commit string) string {
	t.Helper()
	tree := build.CheckOut(t, commit)
	buildMu.Lock()
	defer buildMu.Unlock()
	script := exec.Command("sh", "-ec", `
		mkdir -p "$0/internal/rival" "$0/cmd/rival"
		cp rival/rival.go "$0/internal/rival"
		cd "$0"
		printf 'package main\n\nimport "github.com/distlock/distlock/internal/rival"\n\nfunc main() { rival.Main() }\n' >cmd/rival/main.go
		go build -o rival ./cmd/rival`, tree)
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("building the rival of %s: %v\n%s", commit, err, out)
	}
	return tree + "/rival"
}

var buildMu sync.Mutex

// referee records what rivals report, and guards the resources that their locks protect.
type referee struct {
	t       *testing.T
	begin   time.Time
	history invariants.History
	guard   fence.Memory
	readers sync.WaitGroup
	stops   []func() // one for each rival that the referee started

	mu      sync.Mutex
	granted map[string]int // by lock
	all     int
	rivals  int
}

func newReferee(t *testing.T) *referee {
	return &referee{t: t, begin: time.Now(), granted: map[string]int{}}
}

// compete starts a rival in this process. The template event describes its holds: whether they are
// shared, the limit and the permits.
func (j *referee) compete(endpoints []string, template invariants.Event, r *rival.Rival) *nettest.Faulty {
	j.t.Helper()
	net := nettest.New(j.t, endpoints...)
	servers, dial := rival.Through(net.Pairs(endpoints))
	reports := j.listen(template)
	r.Referee = reports
	ctx, cancel := context.WithCancel(j.t.Context())
	done, err := r.Start(ctx, servers, dial)
	if err != nil {
		j.t.Fatal(err)
	}
	j.stops = append(j.stops, func() {
		cancel()
		<-done
		reports.Close()
	})
	return net
}

// competeAs starts a rival process from a program that buildRival returned.
func (j *referee) competeAs(program string, endpoints []string, name string, unary bool) *nettest.Faulty {
	j.t.Helper()
	net := nettest.New(j.t, endpoints...)
	reports := j.listen(invariants.Event{})
	defer reports.Close()
	cmd := exec.Command(program, net.Pairs(endpoints), name, strconv.FormatBool(unary))
	cmd.Stdout = reports
	process := process.StartChild(j.t, cmd)
	j.stops = append(j.stops, func() {
		process.In.Close()
		cmd.Wait()
	})
	return net
}

// startRecalls starts a rival that uses the first build's client, which does not support recalls, and a current rival that
// repeatedly replaces it. It also returns the first rival's network.
func (j *referee) startRecalls(endpoints []string, unary bool) (workload, *nettest.Faulty) {
	j.t.Helper()
	const name = "rivals/first"
	net := j.competeAs(buildRival(j.t, build.First), endpoints, name, unary)
	j.compete(endpoints, invariants.Event{}, &rival.Rival{Name: name, Options: []client.AcquireOption{client.Replace(client.RecallRequest{})}})
	w := j.grantsOf(name)
	w.finish = func() {
		before := j.grants(name)
		process.Await(j.t, "recalls of the first build's client", func() bool { return j.grants(name) >= before+20 })
		j.stopRivals()
	}
	return w, net
}

// grantsOf returns a workload that requires the rivals for a lock to make progress.
func (j *referee) grantsOf(name string) workload {
	return workload{name: "grants of " + name, progress: func() int { return j.grants(name) }}
}

func (j *referee) grants(name string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.granted[name]
}

func (j *referee) at(ns int64) time.Duration { return time.Duration(ns - j.begin.UnixNano()) }

// listen returns the pipe for a new rival's reports. The template event describes its holds.
func (j *referee) listen(template invariants.Event) *os.File {
	from, to, err := os.Pipe()
	if err != nil {
		j.t.Fatal(err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.rivals++
	template.Who = j.rivals
	j.readers.Go(func() { j.record(from, template) })
	return to
}

// record adds a rival's reports to the history until the rival exits.
func (j *referee) record(from *os.File, template invariants.Event) {
	defer from.Close()
	for lines := bufio.NewScanner(from); lines.Scan(); {
		var what, name string
		var token uint64
		var x, y int64
		if _, err := fmt.Sscan(lines.Text(), &what, &name, &token, &x, &y); err != nil {
			continue // the rival was killed in mid-line
		}
		e := template
		e.At, e.Token, e.Locks = j.at(x), token, []string{name}
		switch what {
		case "acquired":
			j.mu.Lock()
			j.granted[name]++
			j.all++
			e.Kind, e.Request, e.Sent, e.At = invariants.Acquired, uint64(j.all), j.at(x), j.at(y)
			j.mu.Unlock()
		case "believes":
			e.Kind, e.Until = invariants.Believes, j.at(y)
		case "doubts":
			e.Kind = invariants.Doubts
		case "writes":
			j.guard.Write(context.Background(), name, fence.Pass{Token: fence.Token(token), Floor: fence.Token(x)}, func() error {
				j.history.Add(invariants.Event{At: time.Since(j.begin), Kind: invariants.Wrote, Who: template.Who, Locks: []string{name}, Token: token, Floor: uint64(x), Shared: template.Shared})
				return nil
			})
			continue
		}
		j.history.Add(e)
	}
}

// stopRivals stops the rivals that the referee started.
func (j *referee) stopRivals() {
	var group sync.WaitGroup
	for _, stop := range j.stops {
		group.Go(stop)
	}
	group.Wait()
	j.stops = nil
}

// finish stops the rivals, waits for their last reports, and checks the history.
func (j *referee) finish() {
	j.stopRivals()
	j.readers.Wait()
	checkHistory(j.t, &j.history, j.begin)
}

// checkHistory checks all invariants against a history that ends now.
func checkHistory(t *testing.T, history *invariants.History, begin time.Time) {
	t.Helper()
	history.End = time.Since(begin)
	for _, v := range invariants.All(history) {
		t.Error(v)
	}
}
