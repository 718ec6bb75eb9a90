package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	crowdLeadTime = 2 * time.Second // of grant load before each fault
	crowdSlack    = 5 * time.Minute // for each round, in addition to the time that it must take
)

// crowdFault is a value of -crowd-fault.
type crowdFault struct {
	title   string
	members int
	// inject causes the fault. It is nil if the fault only sends signal to the leader.
	inject func(ctx context.Context, c *cluster) error
	signal syscall.Signal
}

var crowdFaults = map[string]crowdFault{
	"kill":    {title: "the leader is killed", members: 3, signal: syscall.SIGKILL},
	"freeze":  {title: "the leader freezes", members: 3, signal: syscall.SIGSTOP},
	"rolling": {title: "the members restart in turn, 10 s apart", members: 3, inject: restartInTurn(10 * time.Second)},
	"rushed":  {title: "the members restart in turn, without a pause", members: 3, inject: restartInTurn(0)},
	"restart": {title: "the only server is killed and restarted", members: 1, inject: restartOnlyServer},
}

func restartOnlyServer(ctx context.Context, c *cluster) error { return c.restart(ctx, 0) }

// restartInTurn pauses between members, as the Helm chart does.
func restartInTurn(pause time.Duration) func(context.Context, *cluster) error {
	return func(ctx context.Context, c *cluster) error {
		for i := range c.processes {
			if i > 0 {
				sleep(ctx, pause)
			}
			if err := c.restartGracefully(ctx, i); err != nil {
				return err
			}
		}
		return nil
	}
}

func (o *options) crowdSystems() (list []crowdSystem) {
	for _, s := range o.selectedSystems(transport{}) {
		if s, supported := s.(crowdSystem); supported {
			list = append(list, s)
		}
	}
	return list
}

// checkCrowdSystems is checkSystems for the selected systems that support a crowd.
func (o *options) checkCrowdSystems() (names []string, versions string, err error) {
	var systems []system
	for _, s := range o.crowdSystems() {
		systems = append(systems, s)
	}
	if len(systems) == 0 {
		return nil, "", errors.New("a crowd needs distlock or etcd in -systems")
	}
	return checkSystems(systems)
}

// measureCrowds runs the crowd comparison. Only one cluster runs at a time.
func measureCrowds(ctx context.Context, o *options) (crowdReport, error) {
	names, versions, err := o.checkCrowdSystems()
	if err != nil {
		return crowdReport{}, err
	}
	r := crowdReport{About: english.Sprintf("%s, %d holders, TTL %.0f s, %s in which %s%s",
		aboutMachine(), o.holders, o.ttl.Seconds(), counted(o.rounds, "round"), crowdFaults[o.crowdFault].title, versions)}
	for _, useTLS := range o.tlsModes {
		for i, name := range names {
			run := &crowdRun{options: o, row: crowdRow{System: name, TLS: useTLS}}
			if err := run.withCluster(ctx, i, run.measure); err != nil {
				return r, fmt.Errorf("%s: %w", run.row.title(), err)
			}
			r.Rows = append(r.Rows, run.row)
		}
	}
	return r, nil
}

// crowdRun measures one row of the crowd comparison.
type crowdRun struct {
	*options
	row     crowdRow
	cluster *cluster
	system  crowdSystem
	crowd   workers

	serverCores, clientCores cores
}

// withCluster calls measure with a new cluster, and workers that have room for r.holders.
func (r *crowdRun) withCluster(ctx context.Context, systemIndex int, measure func(context.Context) error) error {
	dir, err := dataDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var t transport
	if r.row.TLS {
		t, err = newTLSTransport(filepath.Join(dir, "certs"))
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.rounds)*(3*r.ttl+crowdSlack))
	defer cancel()
	r.system = r.crowdSystems()[systemIndex].withTransport(t)
	r.cluster = &cluster{system: r.system, cores: r.serverCores}
	defer r.cluster.stop()
	if err := r.cluster.start(ctx, dir, crowdFaults[r.crowdFault].members); err != nil {
		return err
	}
	r.crowd, err = startWorkers(workerConfig{System: systemIndex, Addresses: r.cluster.addresses(), CAFile: t.caFile, TTL: r.ttl}, r.holders, r.clientCores)
	defer r.crowd.stop()
	if err != nil {
		return err
	}
	return measure(ctx)
}

func (r *crowdRun) measure(ctx context.Context) error {
	err := r.measureHealthy(ctx)
	for err == nil && len(r.row.Rounds) < r.rounds {
		err = r.measureRound(ctx)
	}
	return err
}

// measureHealthy starts the holders, and records what they add to the usage of the idle cluster.
func (r *crowdRun) measureHealthy(ctx context.Context) error {
	idle, err := r.cluster.measureUsage(ctx, time.Second)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := r.crowd.fill(ctx, r.holders); err != nil {
		return err
	}
	setup := time.Since(began)
	sleep(ctx, r.ttl) // the clients open their standby connections
	loaded, err := r.cluster.measureUsage(ctx, r.ttl/3)
	if err != nil {
		return err
	}
	leader, err := r.cluster.leader(ctx)
	if err != nil {
		return err
	}
	lost, err := r.crowd.removeLost(ctx, r.system, r.cluster.addresses())
	if err != nil {
		return err
	}
	if lost > 0 {
		return fmt.Errorf("lost %s before any fault; lower -holders or raise -ttl", counted(lost, "holder"))
	}
	r.row.BytesPerClient = float64(loaded.resident[leader]-idle.resident[leader]) / float64(r.holders)
	r.row.CPUsPerClient = (loaded.cpus - idle.cpus) / float64(r.holders)
	fmt.Fprintf(os.Stderr, "%s: %s started in %s; per client, %s of leader memory and %s of server CPU\n",
		r.row.title(), counted(r.holders, "holder"), seconds(setup), r.row.memory(), r.row.cpu())
	return nil
}

// measureRound replaces the holders that the last round lost, and measures one fault. Losses and elections are
// counted once the cluster is complete again, so that none falls between two rounds.
func (r *crowdRun) measureRound(ctx context.Context) error {
	if err := r.crowd.fill(ctx, r.holders); err != nil {
		return err
	}
	names := make([]string, (2*r.ttl+crowdSlack)/grantInterval)
	for i := range names {
		names[i] = freshName()
	}
	load := startGrants(ctx, r.cluster, names)
	defer load.stop()
	sleep(ctx, crowdLeadTime)
	before, err := latestTerm(ctx, r.cluster)
	if err != nil {
		return err
	}
	round, err := r.runFault(ctx, load)
	if err != nil {
		return err
	}
	after, err := latestTerm(ctx, r.cluster)
	if err != nil {
		return err
	}
	round.Elections = int(after - before)
	round.Lost, err = r.crowd.removeLost(ctx, r.system, r.cluster.addresses())
	if err != nil {
		return err
	}
	r.row.Rounds = append(r.row.Rounds, round)
	fmt.Fprintf(os.Stderr, "%s, round %d: %s\n", r.row.title(), len(r.row.Rounds), round)
	return nil
}

// runFault injects the fault and observes it for another 1.2 TTL. Then it restarts a killed or frozen leader.
func (r *crowdRun) runFault(ctx context.Context, load *grantLoad) (crowdRound, error) {
	c, f := r.cluster, crowdFaults[r.crowdFault]
	leader, err := c.leader(ctx)
	if err != nil {
		return crowdRound{}, err
	}
	if _, err := r.crowd.resetTraffic(ctx, r.holders); err != nil {
		return crowdRound{}, err
	}
	start, harness, servers := time.Now(), r.crowd.cpu(), c.cpu()
	if f.inject == nil {
		c.processes[leader].signal(f.signal)
	} else if err := f.inject(ctx, c); err != nil {
		return crowdRound{}, err
	}
	if !sleep(ctx, r.ttl*12/10) {
		return crowdRound{}, ctx.Err()
	}
	round := crowdRound{Duration: time.Since(start), HarnessCPU: r.crowd.cpu() - harness, ServerCPU: c.cpu() - servers}
	round.LongestGap = longestGap(load.attempts(), start, time.Now())
	round.Traffic, err = r.crowd.resetTraffic(ctx, r.holders)
	if err == nil && f.inject == nil {
		err = c.restart(ctx, leader)
	}
	return round, err
}
