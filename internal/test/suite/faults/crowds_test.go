//go:build full && linux

package faults

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/agreement"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/suite/faults/rival"
)

// crowdEnv makes the test binary run a crowd instead of the tests. Its value is the maximum TTL.
const crowdEnv = "DISTLOCK_E2E_CROWD"

// crowd is the main function of a process that runs one agreement.Crowd and one rival. It reads one
// command per line from stdin and prints one line in response.
func crowd(servers, owner, seed string) error {
	endpoints, dial := rival.Through(servers)
	n, err := strconv.ParseUint(seed, 10, 64)
	if err != nil {
		return err
	}
	longest, err := time.ParseDuration(os.Getenv(crowdEnv))
	if err != nil {
		return err
	}
	options := []client.Option{dial}
	if n%2 == 1 {
		options = append(options, client.WithUnary())
	}
	c, err := agreement.Start(agreement.Config{
		Endpoints: endpoints, Options: options, Owner: owner, Seed: n, Hot: 3, Callers: 4, Locks: []int{8, 40, 150, 500}[n/2%4],
		MinTTL: longest / 5, MaxTTL: longest, Pause: 20 * time.Millisecond,
	})
	if err != nil {
		return err
	}
	// The clock rates model the worst case: two clocks slewed by 8.3% in opposite directions.
	competes := &rival.Rival{Name: fmt.Sprint("rivals/", n%2), Referee: os.NewFile(3, "referee"), Rate: []float64{1, 0.917 / 1.083, 1.083 / 0.917}[n%3]}
	if _, err := competes.Start(context.Background(), endpoints, dial); err != nil {
		return err
	}
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		switch order := in.Text(); order {
		case "report":
			line, err := json.Marshal(c.Report())
			if err != nil {
				return err
			}
			fmt.Println(string(line))
		case "close":
			c.Close()
			fmt.Println("closed")
			return nil
		default:
			competes.Resting.Store(agreement.Order(order) != agreement.Work)
			agreement.Crowds{c}.Tell(agreement.Order(order))
			fmt.Println("ok")
		}
	}
	return nil // the parent is gone
}

// worker is a crowd process with its own faulty network.
type worker struct {
	*process.Child
	net *nettest.Faulty
	ops int // as of its last report
}

func (w *worker) send(order string) (string, error) {
	if _, err := fmt.Fprintln(w.In, order); err != nil {
		return "", err
	}
	if !w.Out.Scan() {
		return "", fmt.Errorf("a crowd process exited: %w", errors.Join(w.Out.Err(), io.ErrUnexpectedEOF))
	}
	return w.Out.Text(), nil
}

// workers is a agreement.Party of processes.
type workers struct {
	t        *testing.T
	servers  []string
	referee  *referee
	next     uint64        // the seed of the next worker
	maxTTL   time.Duration // maximum TTL
	finished int           // operations completed by workers that were killed

	mu   sync.Mutex // held while querying or replacing workers
	list []*worker
}

// startCrowds starts processes that each run a crowd and a rival.
func startCrowds(t *testing.T, servers []string, seed uint64, referee *referee) *workers {
	p := &workers{t: t, servers: servers, referee: referee, next: seed % 8 * 1000, maxTTL: time.Second}
	n := 2
	if explore.Long() {
		n, p.maxTTL = 4, 5*time.Second
	}
	for range n {
		p.list = append(p.list, p.start(p.next))
		p.next++
	}
	return p
}

func (p *workers) start(seed uint64) *worker {
	net := nettest.New(p.t, p.servers...)
	reports := p.referee.listen(invariants.Event{})
	defer reports.Close()
	cmd := exec.Command(os.Args[0], net.Pairs(p.servers), fmt.Sprint("crowd", seed), fmt.Sprint(seed))
	cmd.Env = append(os.Environ(), crowdEnv+"="+p.maxTTL.String())
	cmd.ExtraFiles = []*os.File{reports}
	return &worker{Child: process.StartChild(p.t, cmd), net: net}
}

// workload compares the crowds' view of their locks with the servers' state. When it finishes, it
// also checks the history of all rivals.
func (p *workers) workload() workload {
	reader := process.UntimedClient(p.t, p.servers...)
	if explore.Long() { // allow timeouts, so that a comparison is skipped while no server responds
		reader = process.NewClient(p.t, p.servers)
	}
	return workload{
		name:     "crowd operations",
		progress: p.ops,
		monitor: func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if err := agreement.Twice(p.t.Context(), reader, p); err != nil {
				p.t.Errorf("under faults: %v", err)
			}
		},
		finish: func() {
			if _, err := agreement.Round(p.t.Context(), reader, p, process.WaitLimit()); err != nil {
				p.t.Errorf("after the faults: %v", err)
			}
			for _, w := range p.list {
				if _, err := w.send("close"); err != nil {
					p.t.Error(err)
				}
				w.Cmd.Wait()
			}
			p.referee.finish()
		},
	}
}

// faults returns the process and network faults for the crowds.
func (p *workers) faults() []fault {
	return append(networkFaults(p.servers, func(r *rand.Rand) *nettest.Faulty { return pick(r, p.list...).net }),
		fault{"client killed", func(r *rand.Rand, _ func()) { p.replace(r.IntN(len(p.list))) }},
		fault{"client stopped", func(r *rand.Rand, hold func()) {
			process := pick(r, p.list...).Cmd.Process
			process.Signal(syscall.SIGSTOP)
			hold()
			process.Signal(syscall.SIGCONT)
		}})
}

// Tell implements agreement.Party.
func (p *workers) Tell(o agreement.Order) error {
	for _, w := range p.list {
		if _, err := w.send(string(o)); err != nil {
			return err
		}
	}
	return nil
}

// Reports implements agreement.Party.
func (p *workers) Reports() (list []agreement.Report, err error) {
	for _, w := range p.list {
		line, err := w.send("report")
		if err != nil {
			return nil, err
		}
		var r agreement.Report
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return nil, err
		}
		w.ops = r.Ops
		list = append(list, r)
	}
	return list, nil
}

// ops returns the total number of operations so far.
func (p *workers) ops() int {
	if _, err := p.Reports(); err != nil {
		p.t.Error(err)
	}
	n := p.finished
	for _, w := range p.list {
		n += w.ops
	}
	return n
}

// replace kills a worker and starts a new one whose rival competes for the same lock.
func (p *workers) replace(i int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.list[i]
	w.Kill()
	p.finished += w.ops
	p.list[i] = p.start(p.next + uint64(i%2))
	p.next += 2
}
