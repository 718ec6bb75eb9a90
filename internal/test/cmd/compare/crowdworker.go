package main

import (
	"context"
	"encoding/json"
	"fmt"
	"syscall"
	"time"
)

// workerConfig is the value of -crowd-worker.
type workerConfig struct {
	System    int // index into crowdSystems
	Addresses []string
	CAFile    string // empty for plaintext
	TTL       time.Duration
	JoinRate  float64 // holders per second
}

// serveCrowd runs a worker process with a part of the crowd. One process could not open enough files for a large crowd.
func serveCrowd(o *options) error {
	var config workerConfig
	if err := json.Unmarshal([]byte(o.crowdWorker), &config); err != nil {
		return fmt.Errorf("-crowd-worker: %w", err)
	}
	t, err := clientTransport(config.CAFile)
	if err != nil {
		return err
	}
	c := &crowd{workerConfig: config}
	t.dialOptions = c.counter.dialOptions()
	c.system = o.crowdSystems()[config.System].withTransport(t)
	return serveParent(c)
}

// startWorkers starts enough processes for the given number of holders. The caller must call stop even if it fails.
func startWorkers(config workerConfig, holders int, on cores) (list workers, err error) {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return nil, err
	}
	perWorker := int(files.Cur / 4) // a connection to each of three members, and a spare
	n := (holders + perWorker - 1) / perWorker
	config.JoinRate = joinsPerSecond / float64(n)
	for range n {
		w, err := startWorker("-crowd-worker", config, on)
		if err != nil {
			return list, err
		}
		list = append(list, w)
	}
	return list, nil
}

// cpu returns the CPU time that the workers and this process have used.
func (ws workers) cpu() time.Duration {
	total := ownCPU()
	for _, w := range ws {
		total += w.cpu()
	}
	return total
}

// fill adds holders until there are at least the given number.
func (ws workers) fill(ctx context.Context, holders int) error {
	_, err := callAll[none](ctx, ws, "Fill", (holders+len(ws)-1)/len(ws))
	return err
}

// rush starts at least the given number of holders at once, and does not wait for them.
func (ws workers) rush(ctx context.Context, holders int) error {
	_, err := callAll[none](ctx, ws, "Rush", (holders+len(ws)-1)/len(ws))
	return err
}

// count adds up what the workers' clients report.
func (ws workers) count(ctx context.Context) (total Census, err error) {
	counts, err := callAll[Census](ctx, ws, "Count", none{})
	for _, c := range counts {
		total.Started += c.Started
		total.Joined += c.Joined
		total.Lost += c.Lost
		total.LastJoin = max(total.LastJoin, c.LastJoin)
	}
	return total, err
}

// removeLost lists the locks once, and returns the number of holders that were lost.
func (ws workers) removeLost(ctx context.Context, s crowdSystem, addresses []string) (lost int, err error) {
	held, err := s.heldLocks(ctx, addresses, holderPrefix)
	if err != nil {
		return 0, fmt.Errorf("listing the locks: %w", err)
	}
	counts, err := callAll[int](ctx, ws, "RemoveLost", held)
	for _, n := range counts {
		lost += n
	}
	return lost, err
}

// resetTraffic returns the traffic per holder since the last call.
func (ws workers) resetTraffic(ctx context.Context, holders int) (average Traffic, err error) {
	totals, err := callAll[Traffic](ctx, ws, "ResetTraffic", none{})
	for _, t := range totals {
		average.Dials += t.Dials / float64(holders)
		average.Probes += t.Probes / float64(holders)
		average.Calls += t.Calls / float64(holders)
		average.Messages += t.Messages / float64(holders)
	}
	return average, err
}
