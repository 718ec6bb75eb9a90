package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// workerConfig is the value of -crowd-worker.
type workerConfig struct {
	System    int // index into crowdSystems
	Addresses []string
	CAFile    string // empty for plaintext
	TTL       time.Duration
	JoinRate  float64 // holders per second
}

// serveCrowd runs a worker process. It serves the methods of crowd on its standard input, which is a socket.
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
	if err := rpc.RegisterName("crowd", c); err != nil {
		return err
	}
	rpc.ServeConn(os.Stdin)
	return nil
}

// worker is a process that runs a part of the crowd. One process could not open enough files for a large crowd.
type worker struct {
	*process
	client *rpc.Client
}

func startWorker(config workerConfig) (worker, error) {
	text, err := json.Marshal(config)
	if err != nil {
		return worker{}, err
	}
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return worker{}, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "worker"), os.NewFile(uintptr(pair[1]), "parent")
	defer theirs.Close()
	p, err := startProcessWith(func(cmd *exec.Cmd) error {
		cmd.Stdin = theirs
		return cmd.Start()
	}, append([]string{"/proc/self/exe", "-crowd-worker", string(text)}, os.Args[1:]...))
	if err != nil {
		ours.Close()
		return worker{}, err
	}
	return worker{p, rpc.NewClient(ours)}, nil
}

// workers is the whole crowd.
type workers []worker

// startWorkers starts enough processes for the given number of holders. The caller must call stop even if it fails.
func startWorkers(config workerConfig, holders int) (list workers, err error) {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return nil, err
	}
	perWorker := int(files.Cur / 4) // a connection to each of three members, and a spare
	n := (holders + perWorker - 1) / perWorker
	config.JoinRate = joinsPerSecond / float64(n)
	for range n {
		w, err := startWorker(config)
		if err != nil {
			return list, err
		}
		list = append(list, w)
	}
	return list, nil
}

func (ws workers) stop() {
	for _, w := range ws {
		w.kill()
		w.client.Close()
	}
}

// cpu returns the CPU time that the workers and this process have used.
func (ws workers) cpu() time.Duration {
	total := ownCPU()
	for _, w := range ws {
		total += w.cpu()
	}
	return total
}

// callAll calls a method of crowd in all workers at once, and returns their replies.
func callAll[R any](ctx context.Context, ws workers, method string, arg any) ([]R, error) {
	replies := make([]R, len(ws))
	var group errgroup.Group
	for i, w := range ws {
		group.Go(func() error {
			defer context.AfterFunc(ctx, w.kill)()
			err := w.client.Call("crowd."+method, arg, &replies[i])
			if _, replied := errors.AsType[rpc.ServerError](err); err == nil || replied {
				return err
			}
			w.kill()
			return cmp.Or(ctx.Err(), fmt.Errorf("crowd worker: %w: %w", err, w.exitError()))
		})
	}
	return replies, group.Wait()
}

// fill adds holders until there are at least the given number.
func (ws workers) fill(ctx context.Context, holders int) error {
	_, err := callAll[none](ctx, ws, "Fill", (holders+len(ws)-1)/len(ws))
	return err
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
