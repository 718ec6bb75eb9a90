// Package demo implements `distlock demo`. It runs a three-member cluster in this process, and
// shows what fencing tokens and failover do for a client:
//
//	Run -> cluster.start -> playStory -> startWorkload, until the context is canceled
//
// The servers, the clients and the guard are the real ones, and every value that the story prints
// is their result. Only the faults are staged: a stalled worker is one that does not renew, and a
// crashed member is one whose sockets are all closed at once. The cluster has no authentication,
// and listens only on the loopback interface.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
)

// Config configures the demo.
type Config struct {
	Out     io.Writer
	Once    bool   // return after the story
	Command string // how the user runs distlock, for the suggested commands
	Version string

	// Listen and Dial are the network of the servers and the clients.
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// Run plays the story and, unless cfg.Once is set, keeps the cluster busy until ctx is canceled.
// It fails if a step of the story does not go as described. It leaves no files behind.
func Run(ctx context.Context, cfg Config) (err error) {
	dir, err := os.MkdirTemp("", "distlock-demo-")
	if err != nil {
		return fmt.Errorf("cannot create the demo's directory; set TMPDIR to a writable one: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c := &cluster{cfg: cfg, dir: dir}
	defer c.close()
	if err := c.start(); err != nil {
		return fmt.Errorf("cannot start the demo's cluster: %w", err)
	}
	crashed, err := playStory(ctx, c)
	if err != nil || cfg.Once {
		return err
	}
	if err := crashed.start(); err != nil {
		return fmt.Errorf("cannot restart %s: %w", crashed.cfg.NodeID, err)
	}
	workload, err := startWorkload(ctx, c)
	if err != nil {
		return err
	}
	defer workload.stop()
	_, err = fmt.Fprintf(cfg.Out, `
%[1]s is back, and the cluster now runs a queue, a semaphore, an election and a chain of waiters.
Open the console at http://%[2]s, or try these in another terminal:

  export DISTLOCK_ENDPOINTS=%[3]s
  %[4]s lock ls
  %[4]s lock history %[5]s
  %[4]s run %[6]s -- printenv DISTLOCK_TOKEN

Press Ctrl-C to stop the cluster and delete its data. Then unset DISTLOCK_ENDPOINTS.
`, crashed.cfg.NodeID, crashed.cfg.HTTPAddress, strings.Join(c.endpoints, ","), cfg.Command, storyLock, queueLock)
	if err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
