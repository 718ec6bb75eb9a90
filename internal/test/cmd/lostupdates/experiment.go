package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// experiment runs all workloads on one system, each with its own lock and clients.
type experiment struct {
	config
	locks      system
	bridge     *ipShell
	hosts      []*host // by ID
	histories  map[workload]*history
	injections []injection
}

// runExperiment prints the results as JSON. It must run in an empty network namespace.
func runExperiment(ctx context.Context, cfg config) error {
	e := &experiment{config: cfg, locks: systems[cfg.System], histories: make(map[workload]*history)}
	db, err := sql.Open("pgx", cfg.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	e.bridge, err = createBridge()
	if err != nil {
		return err
	}
	if err := e.startServers(ctx); err != nil {
		return err
	}
	plan := cfg.plan()
	for _, w := range plan.workloads {
		if _, err := db.ExecContext(ctx, "INSERT INTO sets (name) VALUES ($1)", setName(cfg.System, w)); err != nil {
			return err
		}
		if err := e.startClients(w); err != nil {
			return err
		}
	}
	for _, f := range schedule(cfg.Seed, cfg.Rounds, plan.faults) {
		if err := e.apply(ctx, f); err != nil {
			return fmt.Errorf("%s: %w", f.kind, err)
		}
	}
	time.Sleep(recoveryTime)
	if err := forEach(e.hosts, (*host).kill); err != nil {
		return err
	}
	for _, h := range e.hosts {
		<-h.exited
	}
	var results []result
	for _, w := range plan.workloads {
		elements, err := setRow{db, setName(cfg.System, w)}.read(ctx)
		if err != nil {
			return err
		}
		r := check(e.histories[w].holds, e.injections, strings.Fields(elements))
		r.System, r.Workload = cfg.System, w
		results = append(results, r)
	}
	return json.NewEncoder(os.Stdout).Encode(results)
}

func (e *experiment) hostPath(id int) string {
	return filepath.Join(e.Dir, fmt.Sprint(e.System, "-", id))
}

func (e *experiment) startServers(ctx context.Context) error {
	for id := range members {
		dir := e.hostPath(id)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		h, err := newHost(e.bridge, id, dir+".log", e.locks.command(e.config, id, dir))
		if err != nil {
			return err
		}
		e.hosts = append(e.hosts, h)
	}
	if err := forEach(e.hosts, (*host).start); err != nil {
		return err
	}
	if err := e.locks.connect(); err != nil {
		return err
	}
	_, err := e.awaitLeader(ctx, 0)
	return err
}

func (e *experiment) startClients(w workload) error {
	e.histories[w] = new(history)
	for range clientsPerWorkload {
		cfg := e.config
		cfg.Workload, cfg.Client = w, len(e.hosts)
		h, err := newHost(e.bridge, cfg.Client, e.hostPath(cfg.Client)+".log", cfg.childArgs())
		if err != nil {
			return err
		}
		h.stdout = &reportWriter{history: e.histories[w]}
		e.hosts = append(e.hosts, h)
		if err := h.start(); err != nil {
			return err
		}
	}
	return nil
}

func (e *experiment) awaitLeader(ctx context.Context, fallback int) (*host, error) {
	deadline := now() + time.Minute
	for {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		member, err := e.locks.leader(attempt, fallback)
		cancel()
		if err == nil {
			return e.hosts[member], nil
		}
		if ctx.Err() != nil || now() > deadline {
			return nil, fmt.Errorf("failed to find the %s leader: %w", e.System, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// awaitHolders waits until every workload's lock is held, and returns the holders. After a timeout it returns those that exist.
func (e *experiment) awaitHolders() []int {
	deadline := now() + acquireTimeout
	for {
		var holders []int
		for _, history := range e.histories {
			if client, held := history.holder(); held {
				holders = append(holders, client)
			}
		}
		if len(holders) == len(e.histories) || now() > deadline {
			return holders
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// apply injects a fault when it is due and the locks are held, and then ends it.
func (e *experiment) apply(ctx context.Context, f fault) error {
	time.Sleep(f.delay)
	leader, err := e.awaitLeader(ctx, f.member)
	if err != nil {
		return err
	}
	record := injection{kind: f.kind, holders: e.awaitHolders()}
	var holders []*host
	for _, id := range record.holders {
		holders = append(holders, e.hosts[id])
	}
	undo, err := inject(f.kind, leader, holders, e.hosts)
	if err != nil {
		return err
	}
	record.start = now()
	log.Printf("%s: fault %d: %s", e.System, len(e.injections)+1, f.kind)
	time.Sleep(f.length)
	record.end = now()
	e.injections = append(e.injections, record)
	return undo()
}
