package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// crashPhaseLimit limits the start of a trial, and the wait for its locks after the crash.
const crashPhaseLimit = 10 * time.Minute

// measureCrashes runs the crash comparison with the first distlock binary. Only one trial at a time starts and warms up.
// The waits after the crashes overlap, because a blocked service needs hardly any CPU time.
func measureCrashes(ctx context.Context, o *options) (crashReport, error) {
	setups := slices.DeleteFunc(slices.Clone(lockSetups), func(s lockSetup) bool { return !slices.Contains(o.setups, s.ID) })
	versions, err := checkBackends(o.builds[0], setups)
	if err != nil {
		return crashReport{}, err
	}
	r := crashReport{About: fmt.Sprintf("%s, %s%s", aboutMachine(), counted(o.rounds, "round"), versions)}
	for _, s := range setups {
		r.Rows = append(r.Rows, newCrashRow(s.Title, o.rounds))
	}
	trials, ctx := errgroup.WithContext(ctx)
	for round := range o.rounds {
		for row, setup := range setups {
			for column, kind := range crashKinds {
				t := &crashTrial{build: o.builds[0], setup: setup, kind: kind}
				crashed := make(chan struct{})
				trials.Go(func() (err error) {
					r.Rows[row].Blocked[column][round], err = t.run(ctx, crashed)
					return err
				})
				select {
				case <-crashed:
				case <-ctx.Done():
					return r, cmp.Or(trials.Wait(), ctx.Err())
				}
			}
		}
	}
	return r, trials.Wait()
}

// checkBackends checks the programs that the setups need, and returns their versions as a suffix for the report's heading.
func checkBackends(b build, setups []lockSetup) (string, error) {
	uses := func(backend string) bool {
		return slices.ContainsFunc(setups, func(s lockSetup) bool { return s.Backend == backend })
	}
	systems := []system{distlock{build: b}} // it also creates the credentials of the others
	if uses(etcdBackend) {
		systems = append(systems, etcd{})
	}
	_, versions, err := checkSystems(systems)
	if err != nil || !uses(redisBackend) {
		return versions, err
	}
	return versions + ", Redis " + version("redis-server", "--version"), require("redis-server", "put it on your PATH")
}

// crashTrial is one crash of one instance, on servers of its own.
type crashTrial struct {
	build build
	setup lockSetup
	kind  crashKind

	cluster   cluster  // unused for Redis
	redis     *process // nil for the others
	instances workers
}

// run returns how long each lock was blocked. It closes crashed once the next trial may start.
func (t *crashTrial) run(ctx context.Context, crashed chan<- struct{}) ([]time.Duration, error) {
	title := fmt.Sprintf("%s: %s", t.setup.Title, t.kind.title)
	dir, err := dataDir()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	defer t.stop()
	if err := t.start(ctx, dir); err != nil {
		return nil, fmt.Errorf("%s: starting: %w", title, err)
	}
	crashedAt := time.Now()
	t.instances[0].signal(t.kind.signal)
	close(crashed)
	blocked, err := t.observe(ctx, crashedAt)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", title, err)
	}
	fmt.Fprintf(os.Stderr, "%s: seconds blocked, by lock: %s\n", title, formatBlocked(blocked))
	return blocked, nil
}

// start starts the servers and the instances, and returns once the service is under load. The caller must call stop even if it fails.
func (t *crashTrial) start(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, crashPhaseLimit)
	defer cancel()
	secure, err := newSecureTransport(ctx, t.build.path, filepath.Join(dir, "credentials"))
	if err != nil {
		return err
	}
	addresses, err := t.startServers(ctx, secure, dir)
	if err != nil {
		return err
	}
	config := instanceConfig{Setup: t.setup, Addresses: addresses, CAFile: secure.caFile, Credentials: secure.credentials}
	for range serviceInstances {
		w, err := startWorker("-crash-instance", config, nil)
		if err != nil {
			return err
		}
		t.instances = append(t.instances, w)
	}
	if _, err := callAll[none](ctx, t.instances, "Connect", none{}); err != nil {
		return err
	}
	_, err = callAll[none](ctx, t.instances, "WarmUp", none{})
	return err
}

// startServers starts three members, or one Redis server, and returns their addresses.
func (t *crashTrial) startServers(ctx context.Context, secure transport, dir string) ([]string, error) {
	switch t.setup.Backend {
	case redisBackend:
		return t.startRedis(ctx, secure, dir)
	case etcdBackend:
		t.cluster.system = etcdWithoutLogin{etcd{secure}}
	default:
		t.cluster.system = distlock{build: t.build, transport: secure}
	}
	err := t.cluster.start(ctx, dir, 3)
	return t.cluster.addresses(), err
}

func (t *crashTrial) startRedis(ctx context.Context, secure transport, dir string) ([]string, error) {
	ports, err := freePorts(1)
	if err != nil {
		return nil, err
	}
	t.redis, err = startProcess(durableRedisCommand(dir, "--port", "0", "--tls-port", fmt.Sprint(ports[0]),
		"--tls-cert-file", secure.certFile, "--tls-key-file", secure.keyFile, "--tls-auth-clients", "no"))
	if err != nil {
		return nil, err
	}
	return []string{loopback(ports[0])}, waitUntil(ctx, listens(ports[0]), t.redis)
}

// observe waits until the surviving instances have finished, and returns how long each lock was blocked for them.
func (t *crashTrial) observe(ctx context.Context, crashedAt time.Time) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, crashPhaseLimit)
	defer cancel()
	survivors, err := callAll[[serviceLocks][]time.Time](ctx, t.instances[1:], "Finish", none{})
	if err != nil {
		return nil, err
	}
	var blocked []time.Duration
	for lock := range serviceLocks {
		var grants []time.Time
		for _, byLock := range survivors {
			grants = append(grants, byLock[lock]...)
		}
		blocked = append(blocked, blockedTime(grants, crashedAt))
	}
	return blocked, nil
}

func (t *crashTrial) stop() {
	t.instances.stop()
	t.cluster.stop()
	if t.redis != nil {
		t.redis.kill()
	}
}
