// Package demo implements `distlock demo`. It runs a three-member cluster in this process, and
// shows how a client fares in a stall, a failover and an outage:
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

	// ImageVolume is set only in the container image, which has neither /tmp nor a shell. It is
	// writable even in a read-only container.
	ImageVolume string

	// Listen and Dial are the network of the servers and the clients.
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// The advice follows the story. Its arguments are the console's address, the endpoints, the
// command and two lock names.
const (
	shellAdvice = `
The cluster now runs a queue, a semaphore, an election, divided work and a chain of waiters.
Open the console at http://%[1]s, or try these in another terminal:

  export DISTLOCK_ENDPOINTS=%[2]s
  %[3]s lock ls
  %[3]s lock top
  %[3]s expectations
  %[3]s lock history %[4]s
  %[3]s run %[5]s -- printenv DISTLOCK_TOKEN

Press Ctrl-C to stop the cluster and delete its data. Then unset DISTLOCK_ENDPOINTS.
`
	imageAdvice = `
The cluster now runs a queue, a semaphore, an election, divided work and a chain of waiters.
Try these in another terminal, with the CONTAINER that "docker ps" shows:

  demo() { docker exec -e DISTLOCK_ENDPOINTS=%[2]s CONTAINER distlock "$@"; }
  demo lock ls
  demo lock top
  demo expectations
  demo lock history %[4]s

If the container runs with --network host, the console is at http://%[1]s.
Press Ctrl-C to stop the cluster and delete its data.
`
)

// Run plays the story and, unless cfg.Once is set, keeps the cluster busy until ctx is canceled.
// It fails if a step of the story does not go as described. It leaves no files behind.
func Run(ctx context.Context, cfg Config) (err error) {
	dir, err := os.MkdirTemp("", "distlock-demo-")
	if err != nil && cfg.ImageVolume != "" {
		dir, err = os.MkdirTemp(cfg.ImageVolume, "distlock-demo-")
	}
	if err != nil {
		return fmt.Errorf("cannot create the demo's directory; set TMPDIR to a writable one: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c := &cluster{cfg: cfg, dir: dir}
	defer c.close()
	if err := c.start(); err != nil {
		return fmt.Errorf("cannot start the demo's cluster: %w", err)
	}
	if err := playStory(ctx, c); err != nil || cfg.Once {
		return err
	}
	workload, err := startWorkload(ctx, c)
	if err != nil {
		return err
	}
	defer workload.stop()
	advice := shellAdvice
	if cfg.ImageVolume != "" {
		advice = imageAdvice
	}
	_, err = fmt.Fprintf(cfg.Out, advice, c.members["n1"].cfg.HTTPAddress, strings.Join(c.endpoints, ","), cfg.Command, storyLock, queueLock)
	if err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
