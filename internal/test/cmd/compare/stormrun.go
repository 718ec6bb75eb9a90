package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
	stormTTL = 30 * time.Second // distlock's default
	// stormWatch is long enough for every client to report that its lease has expired.
	stormWatch = stormTTL * 12 / 10
	// A cold start has this many established holders with each TTL in establishedTTLs.
	establishedHolders = 10
	// loneJoins is how many clients join one after another, to measure what a join costs without a crowd.
	loneJoins = 100
)

var establishedTTLs = []time.Duration{stormTTL, 10 * time.Second}

// storm is a row of the storm comparison.
type storm struct {
	id, title string // the title has a verb for the number of clients
	members   int
	work      time.Duration // the CPU time of one handshake for each client
	// restart is nil for a cold start.
	restart func(context.Context, *cluster) error
}

var storms = []storm{
	{id: "cold", title: "One server, %d new clients", members: 1, work: 12 * time.Second},
	{id: "cold3", title: "Three members, %d new clients", members: 3, work: 6 * time.Second}, // most clients need two
	{id: "restart", title: "A restart under %d holders", members: 1, work: 9 * time.Second, restart: restartOnlyServer},
	{id: "restart3", title: "Three restarts, 3 s apart, under %d holders", members: 3, work: 9 * time.Second, restart: restartInTurn(3 * time.Second)},
}

func stormIDs() (ids []string) {
	for _, s := range storms {
		ids = append(ids, s.id)
	}
	return ids
}

// measureStorms runs the storm comparison. The systems take turns, each with a new cluster in every round.
func measureStorms(ctx context.Context, o *options) (r stormReport, err error) {
	names, versions, err := o.checkCrowdSystems()
	if err != nil {
		return r, err
	}
	dir, err := dataDir()
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	setup, err := newStormSetup(o, dir)
	if err != nil {
		return r, err
	}
	r.About = fmt.Sprintf("%s, %s key, the worst of %s%s", aboutMachine(), setup.keyName, counted(o.stormRounds, "round"), versions)
	r.Systems = names
	for _, s := range storms {
		if !slices.Contains(o.storms, s.id) {
			continue
		}
		clients := cmp.Or(o.ecdsaClients, int(s.work/setup.handshakeCost))
		row := stormRow{Title: english.Sprintf(s.title, clients), Rounds: make([][]stormRound, len(names))}
		for range o.stormRounds {
			for i, name := range names {
				run := &stormRun{stormSetup: setup, storm: s, systemIndex: i, clients: clients}
				round, err := run.measure(ctx)
				if err != nil {
					return r, fmt.Errorf("%s, %s: %w", row.Title, name, err)
				}
				fmt.Fprintf(os.Stderr, "%s, %s: %s; %.1f dials per client\n", row.Title, name, round, round.Dials)
				row.Rounds[i] = append(row.Rounds[i], round)
			}
		}
		r.Rows = append(r.Rows, row)
	}
	return r, nil
}

// stormSetup is what all rounds share.
type stormSetup struct {
	*options
	dir                      string
	serverCores, clientCores cores
	// Holders join with the cheap key before a restart. Everything that is measured uses the other one.
	cheap, measured transport
	keyName         string
	handshakeCost   time.Duration
}

func newStormSetup(o *options, dir string) (s stormSetup, err error) {
	s = stormSetup{options: o, dir: dir, keyName: "ECDSA"}
	if s.serverCores, s.clientCores, err = splitCores(); err != nil {
		return s, err
	}
	if s.cheap, err = newTLSTransport(filepath.Join(dir, "certs")); err != nil {
		return s, err
	}
	s.measured = s.cheap
	if o.ecdsaClients == 0 {
		s.keyName = "RSA-4096"
		if s.measured, err = s.cheap.withRSAKey(); err != nil {
			return s, err
		}
	}
	s.handshakeCost, err = s.measured.handshakeCost()
	return s, err
}

// stormRun is one round of one system.
type stormRun struct {
	stormSetup
	storm
	systemIndex, clients int
	cluster              *cluster
	started              workers
}

func (r *stormRun) measure(ctx context.Context) (stormRound, error) {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return stormRound{}, err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	first, measure := r.cheap, r.measureRestart
	if r.restart == nil {
		first, measure = r.measured, r.measureColdStart
	}
	r.cluster = &cluster{system: r.systemWith(first), cores: r.serverCores}
	defer r.cluster.stop()
	if err := r.cluster.start(ctx, dir, r.storm.members); err != nil {
		return stormRound{}, err
	}
	defer func() { r.started.stop() }()
	return measure(ctx)
}

func (r *stormRun) systemWith(t transport) system {
	return r.crowdSystems()[r.systemIndex].withTransport(t)
}

// startWorkers starts processes that run until the round ends.
func (r *stormRun) startWorkers(holders int, ttl time.Duration) (workers, error) {
	config := workerConfig{System: r.systemIndex, Addresses: r.cluster.addresses(), CAFile: r.cheap.caFile, TTL: ttl}
	list, err := startWorkers(config, holders, r.clientCores)
	r.started = append(r.started, list...)
	return list, err
}

// measureColdStart starts all new clients at once, beside a few established holders.
func (r *stormRun) measureColdStart(ctx context.Context) (round stormRound, err error) {
	joinCost, err := r.measureLoneJoins(ctx)
	if err != nil {
		return round, err
	}
	for _, ttl := range establishedTTLs {
		holders, err := r.startWorkers(establishedHolders, ttl)
		if err == nil {
			err = holders.rush(ctx, establishedHolders)
		}
		if err != nil {
			return round, err
		}
	}
	established := r.started
	sleep(ctx, 3*time.Second)
	before, err := latestTerm(ctx, r.cluster)
	if err != nil {
		return round, err
	}
	crowd, err := r.startWorkers(r.clients, stormTTL)
	if err != nil {
		return round, err
	}
	if err := crowd.rush(ctx, r.clients); err != nil {
		return round, err
	}
	sleep(ctx, stormWatch)
	newcomers, err := crowd.count(ctx)
	if err != nil {
		return round, err
	}
	holders, err := established.count(ctx)
	if err != nil {
		return round, err
	}
	round = stormRound{
		Holders: holders.Joined + newcomers.Joined, Lost: holders.Lost + newcomers.Lost,
		Newcomers: newcomers.Started, Joined: newcomers.Joined, Took: newcomers.LastJoin, Needed: joinCost * time.Duration(newcomers.Started),
	}
	traffic, err := crowd.resetTraffic(ctx, r.clients)
	if err != nil {
		return round, err
	}
	round.Dials = traffic.Dials
	crowd.stop() // so that the members can answer
	after, err := latestTerm(ctx, r.cluster)
	round.Elections = int(after - before)
	return round, err
}

// measureLoneJoins returns the servers' CPU time for a client that joins alone.
func (r *stormRun) measureLoneJoins(ctx context.Context) (time.Duration, error) {
	var sessions []session
	defer func() {
		for _, s := range sessions {
			s.close(ctx)
		}
	}()
	before := r.cluster.cpu()
	for range loneJoins {
		s, err := r.cluster.connect(ctx, r.cluster.addresses(), stormTTL)
		if err != nil {
			return 0, err
		}
		sessions = append(sessions, s)
		if _, err := s.acquire(ctx, freshName()); err != nil {
			return 0, err
		}
	}
	return (r.cluster.cpu() - before) / loneJoins, nil
}

// measureRestart restarts the members under holders whose renewals are spread evenly.
func (r *stormRun) measureRestart(ctx context.Context) (round stormRound, err error) {
	crowd, err := r.startWorkers(r.clients, stormTTL)
	if err != nil {
		return round, err
	}
	if err := crowd.fill(ctx, r.clients); err != nil {
		return round, err
	}
	if r.storm.members > 1 {
		sleep(ctx, stormTTL*2/3) // the clients open a standby connection after each renewal
	}
	if _, err := crowd.resetTraffic(ctx, r.clients); err != nil {
		return round, err
	}
	r.cluster.system = r.systemWith(r.measured)
	if err := r.restart(ctx, r.cluster); err != nil {
		fmt.Fprintln(os.Stderr, "the restart did not finish:", err)
		round.IsDown = true
	}
	sleep(ctx, stormWatch)
	holders, err := crowd.count(ctx)
	if err != nil {
		return round, err
	}
	round.Holders, round.Lost = holders.Joined, holders.Lost
	traffic, err := crowd.resetTraffic(ctx, r.clients)
	round.Dials = traffic.Dials
	return round, err
}
