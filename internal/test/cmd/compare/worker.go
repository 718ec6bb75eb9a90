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

	"golang.org/x/sync/errgroup"
)

// serveParent serves the methods of receiver on a worker's standard input, which is a socket.
func serveParent(receiver any) error {
	if err := rpc.RegisterName("worker", receiver); err != nil {
		return err
	}
	rpc.ServeConn(os.Stdin)
	return nil
}

// worker is a child process of this program that runs clients.
type worker struct {
	*process
	client *rpc.Client
}

// startWorker runs this program again, with config in JSON as the value of the flag that selects the worker's role.
func startWorker(roleFlag string, config any, on cores) (worker, error) {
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
		return on.start(cmd)
	}, append([]string{"/proc/self/exe", roleFlag, string(text)}, os.Args[1:]...))
	if err != nil {
		ours.Close()
		return worker{}, err
	}
	return worker{p, rpc.NewClient(ours)}, nil
}

// workers is a crowd, or the instances of a service.
type workers []worker

func (ws workers) stop() {
	for _, w := range ws {
		w.kill()
		w.client.Close()
	}
}

// callAll calls a method in all workers at once, and returns their replies.
func callAll[R any](ctx context.Context, ws workers, method string, arg any) ([]R, error) {
	replies := make([]R, len(ws))
	var group errgroup.Group
	for i, w := range ws {
		group.Go(func() error {
			defer context.AfterFunc(ctx, w.kill)()
			err := w.client.Call("worker."+method, arg, &replies[i])
			if _, replied := errors.AsType[rpc.ServerError](err); err == nil || replied {
				return err
			}
			w.kill()
			return cmp.Or(ctx.Err(), fmt.Errorf("worker: %w: %w", err, w.exitError()))
		})
	}
	return replies, group.Wait()
}
