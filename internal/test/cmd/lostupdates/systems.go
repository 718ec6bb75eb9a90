package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/mod/semver"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

const (
	leaseTTL             = 2 * time.Second
	members              = 3
	clientPort, peerPort = "7000", "7001"
)

// system is a lock service with its client library.
type system interface {
	// command returns a member's command line.
	command(cfg config, member int, dir string) []string
	connect() error
	// leader returns the member that leads. A system without a leader returns fallback.
	leader(ctx context.Context, fallback int) (int, error)
	acquire(ctx context.Context, name string, w workload) (grant, error)
}

// grant is a held lock. It has either a fencing token or a unique owner value.
type grant struct {
	pass    fence.Pass
	owner   string
	lost    <-chan struct{} // closed when a long hold must end
	release func(context.Context) error
}

func (g grant) isLost() bool {
	select {
	case <-g.lost:
		return true
	default:
		return false
	}
}

var (
	systemNames = []string{"distlock", "etcd", "Redis"}
	systems     = map[string]system{"distlock": new(distlock), "etcd": new(etcd), "Redis": new(redlock)}
	memberNames = []string{"n0", "n1", "n2"}
	errNoLeader = errors.New("no leader")
)

func clientAddress(member int) string { return hostIP(member) + ":" + clientPort }
func peerAddress(member int) string   { return hostIP(member) + ":" + peerPort }
func endpoints() []string             { return []string{clientAddress(0), clientAddress(1), clientAddress(2)} }

func initialCluster(scheme string) string {
	var peers []string
	for member, name := range memberNames {
		peers = append(peers, name+"="+scheme+peerAddress(member))
	}
	return strings.Join(peers, ",")
}

// serverVersions describes the other systems. It rejects an old etcd such as Debian's, which would be an unfair comparison.
func serverVersions(cfg config) (string, error) {
	version := func(program string) string {
		out, _ := exec.Command(program, "--version").Output() // a failure leaves the version empty
		return string(regexp.MustCompile(`\d+(\.\d+)+`).Find(out))
	}
	etcdVersion, redisVersion := version(cfg.Etcd), version("redis-server")
	if semver.Compare("v"+etcdVersion, "v3.7") < 0 {
		return "", errors.New("etcd is missing or too old; put etcd 3.7 or later on your PATH, or pass -etcd")
	}
	if redisVersion == "" {
		return "", errors.New("redis-server not found; install it")
	}
	return fmt.Sprintf("etcd %s, Redis %s", etcdVersion, redisVersion), nil
}

type distlock struct{ client *client.Client }

func (*distlock) command(cfg config, member int, dir string) []string {
	return []string{cfg.Distlock, "serve", "--address", hostIP(member), "--port", clientPort, "--http-address", "none", "--data-dir", dir,
		"--node-id", memberNames[member], "--peer-address", peerAddress(member), "--initial-cluster", initialCluster(""), "--insecure-peers"}
}

func (d *distlock) connect() (err error) {
	d.client, err = client.New(endpoints(), client.WithOnWarning(func(client.Warning) {}))
	return err
}

func (d *distlock) leader(ctx context.Context, _ int) (int, error) {
	status, err := d.client.Admin().Status(ctx)
	if err != nil {
		return 0, err
	}
	member := slices.Index(memberNames, status.Leader)
	if member < 0 {
		return 0, errNoLeader
	}
	return member, nil
}

func (d *distlock) acquire(ctx context.Context, name string, w workload) (grant, error) {
	var maxDoubt time.Duration
	if w == pastDeadline {
		maxDoubt = time.Minute // longer than any fault
	}
	lock, err := d.client.Acquire(ctx, name, client.TTL(leaseTTL), client.MaxDoubt(maxDoubt))
	if err != nil {
		return grant{}, err
	}
	return grant{pass: lock.Pass(), lost: lock.Done(), release: lock.Release}, nil
}

type etcd struct{ client *clientv3.Client }

func (*etcd) command(cfg config, member int, dir string) []string {
	clientURL, peerURL := "http://"+clientAddress(member), "http://"+peerAddress(member)
	return []string{cfg.Etcd, "--name", memberNames[member], "--data-dir", dir, "--initial-cluster", initialCluster("http://"),
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL, "--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL}
}

func (e *etcd) connect() (err error) {
	e.client, err = clientv3.New(clientv3.Config{Endpoints: endpoints(), Logger: zap.NewNop()})
	return err
}

func (e *etcd) leader(ctx context.Context, _ int) (int, error) {
	for member, endpoint := range endpoints() {
		status, err := e.client.Status(ctx, endpoint)
		if err == nil && status.Leader == status.Header.MemberId {
			return member, nil
		}
	}
	return 0, errNoLeader
}

// acquire uses a new lease for each hold, as distlock does.
func (e *etcd) acquire(ctx context.Context, name string, w workload) (grant, error) {
	ctx = clientv3.WithRequireLeader(ctx) // fail instead of waiting on a partitioned member
	lease, err := e.client.Grant(ctx, int64(leaseTTL.Seconds()))
	if err != nil {
		return grant{}, err
	}
	session, err := concurrency.NewSession(e.client, concurrency.WithLease(lease.ID), concurrency.WithTTL(int(leaseTTL.Seconds())))
	if err != nil {
		return grant{}, err
	}
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return grant{}, errors.Join(err, session.Close())
	}
	revision := fence.Token(mutex.Header().Revision)
	release := func(context.Context) error { return session.Close() } // revoking the lease deletes the lock's key
	g := grant{pass: fence.Pass{Token: revision, Floor: revision}, release: release}
	if w != pastDeadline {
		g.lost = session.Done()
	}
	return g, nil
}

// redlock locks a majority of independent Redis servers. It never extends a lock, because a hold is much shorter than the TTL.
type redlock struct {
	clients []*redis.Client
	locks   *redsync.Redsync
}

func (*redlock) command(_ config, member int, dir string) []string {
	return []string{"redis-server", "--bind", hostIP(member), "--port", clientPort, "--protected-mode", "no",
		"--dir", dir, "--save", "", "--appendonly", "yes", "--appendfsync", "always"}
}

func (r *redlock) connect() error {
	var pools []redsyncredis.Pool
	for _, endpoint := range endpoints() {
		c := redis.NewClient(&redis.Options{Addr: endpoint, ContextTimeoutEnabled: true}) // honor redsync's timeout for each server
		r.clients = append(r.clients, c)
		pools = append(pools, goredis.NewPool(c))
	}
	r.locks = redsync.New(pools...)
	return nil
}

func (r *redlock) leader(ctx context.Context, fallback int) (int, error) {
	return fallback, r.clients[fallback].Ping(ctx).Err()
}

func (r *redlock) acquire(ctx context.Context, name string, _ workload) (grant, error) {
	mutex := r.locks.NewMutex(name, redsync.WithExpiry(leaseTTL), redsync.WithFailFast(true)) // do not wait for a failed minority
	if err := mutex.LockContext(ctx); err != nil {
		return grant{}, err
	}
	release := func(ctx context.Context) error {
		_, err := mutex.UnlockContext(ctx)
		return err
	}
	return grant{owner: mutex.Value(), release: release}, nil
}
