package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// sessionTTL is the lifetime of a session without renewals, in every system.
const sessionTTL = 30 * time.Second

// system is a lock service with its client.
type system interface {
	// check returns the system's name and version, or an error that says what to install.
	check() (name, version string, err error)
	// command prepares a member's directory, and returns its command line.
	command(self member, all []member) ([]string, error)
	// isLeader reports whether a member is the leader. It fails if the member is not ready to serve.
	isLeader(ctx context.Context, address string) (bool, error)
	// connect creates a client and its session.
	connect(ctx context.Context, addresses []string) (session, error)
}

// session is a client with one session or lease. It is safe for concurrent use on different names.
type session interface {
	acquire(ctx context.Context, name string) (release func() error, err error)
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
	prefix    []string // of each command line
	members   []member
	processes []*process // by member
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
	for _, m := range c.members {
		p, err := c.startMember(m)
		if err != nil {
			return err
		}
		c.processes = append(c.processes, p)
	}
	_, err = c.leader(ctx)
	return err
}

func (c *cluster) startMember(m member) (*process, error) {
	args, err := c.command(m, c.members)
	if err != nil {
		return nil, err
	}
	return startProcess(slices.Concat(c.prefix, args))
}

// restart starts a member that was killed, and waits until it is ready.
func (c *cluster) restart(ctx context.Context, i int) error {
	p, err := c.startMember(c.members[i])
	if err != nil {
		return err
	}
	c.processes[i] = p
	_, err = c.leader(ctx)
	return err
}

func (c *cluster) stop() {
	for _, p := range c.processes {
		p.kill()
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
