package main

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

// sessionTTL is the lifetime of a session without renewals, in the cluster comparison.
const sessionTTL = 30 * time.Second

// system is a lock service with its client.
type system interface {
	// check returns the system's name and version, or an error that says what to install.
	check() (name, version string, err error)
	// command prepares a member's directory, and returns its command line.
	command(self member, all []member) ([]string, error)
	// isLeader reports whether a member is the leader. It fails if the member is not ready to serve.
	isLeader(ctx context.Context, address string) (bool, error)
	// term returns a member's Raft term or ZooKeeper epoch.
	term(ctx context.Context, address string) (uint64, error)
	// connect creates a client and its session.
	connect(ctx context.Context, addresses []string, ttl time.Duration) (session, error)
}

// needsSetUp is a system that is partly configured through its API, once its members are running.
type needsSetUp interface {
	setUp(ctx context.Context, addresses []string) error
}

// session is a client with one session or lease. It is safe for concurrent use on different names.
type session interface {
	acquire(ctx context.Context, name string) (release func() error, err error)
	// lost returns a channel that is closed when the client reports that the session has ended.
	lost() <-chan struct{}
	// close releases all locks and disconnects.
	close(ctx context.Context)
}

// member is the configuration of one server.
type member struct {
	id                                 int // from 1
	dir                                string
	clientPort, peerPort, electionPort int // only ZooKeeper has an election port
}

// cluster is the running members of one system.
type cluster struct {
	system
	name      string
	slowDisks bool  // whether syncs can be delayed
	cores     cores // unless slowDisks is set
	members   []member
	processes []*process       // by member
	disks     []*slowdisk.Disk // by member, if slowDisks is set

	earlierCPU time.Duration // used by the processes that restart has replaced
}

// start starts n members with their data under dir. The caller must call stop even if it fails.
func (c *cluster) start(ctx context.Context, dir string, n int) error {
	ports, err := freePorts(3 * n)
	if err != nil {
		return err
	}
	for i := range n {
		c.members = append(c.members, member{i + 1, filepath.Join(dir, fmt.Sprint(i+1)), ports[3*i], ports[3*i+1], ports[3*i+2]})
	}
	for c.slowDisks && len(c.disks) < n {
		disk, err := slowdisk.New()
		if err != nil {
			return err
		}
		c.disks = append(c.disks, disk)
	}
	for i := range n {
		p, err := c.startMember(i)
		if err != nil {
			return err
		}
		c.processes = append(c.processes, p)
	}
	if _, err := c.leader(ctx); err != nil {
		return err
	}
	if s, ok := c.system.(needsSetUp); ok {
		return s.setUp(ctx, c.addresses())
	}
	return nil
}

func (c *cluster) startMember(i int) (*process, error) {
	args, err := c.command(c.members[i], c.members)
	if err != nil {
		return nil, err
	}
	if c.slowDisks {
		return startProcessWith(c.disks[i].Start, args)
	}
	return startProcessWith(c.cores.start, args)
}

// delaySyncs sets the time that is added to every member's syncs.
func (c *cluster) delaySyncs(delay time.Duration) {
	for _, disk := range c.disks {
		disk.SetDelay(delay)
	}
}

// restart kills a member if it is still running, starts it again, and waits until it has caught up.
func (c *cluster) restart(ctx context.Context, i int) error {
	c.processes[i].kill()
	p, err := c.startMember(i)
	if err != nil {
		return err
	}
	c.earlierCPU += c.processes[i].cpu()
	c.processes[i] = p
	_, err = c.leader(ctx)
	return err
}

// restartGracefully gives a member 30 s to shut down, and restarts it.
func (c *cluster) restartGracefully(ctx context.Context, i int) error {
	c.processes[i].signal(syscall.SIGTERM)
	select {
	case <-c.processes[i].exited:
	case <-time.After(30 * time.Second):
	case <-ctx.Done():
		return ctx.Err()
	}
	return c.restart(ctx, i)
}

func (c *cluster) stop() {
	for _, p := range c.processes {
		p.kill()
	}
	for _, disk := range c.disks {
		disk.Close()
	}
}

func (c *cluster) addresses() (list []string) {
	for _, m := range c.members {
		list = append(list, loopback(m.clientPort))
	}
	return list
}

// leader waits until all members are ready, and returns the index of the leader.
func (c *cluster) leader(ctx context.Context) (index int, err error) {
	err = waitUntil(ctx, func(ctx context.Context) error {
		leaders := 0
		for i, address := range c.addresses() {
			leads, err := c.isLeader(ctx, address)
			if err != nil {
				return err
			}
			if leads {
				index = i
				leaders++
			}
		}
		if leaders != 1 {
			return fmt.Errorf("%d members are leaders", leaders)
		}
		return nil
	}, c.processes...)
	return index, err
}
