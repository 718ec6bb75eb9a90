package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// measureSecureClusters runs the cluster comparison with TLS and authentication.
func measureSecureClusters(ctx context.Context, o *options) (clusterReport, error) {
	if err := require(o.builds[0].path, "run make build"); err != nil {
		return clusterReport{}, err
	}
	dir, err := dataDir()
	if err != nil {
		return clusterReport{}, err
	}
	defer os.RemoveAll(dir)
	t, err := newSecureTransport(ctx, o.builds[0].path, dir)
	if err != nil {
		return clusterReport{}, err
	}
	return measureClusters(ctx, o, t)
}

func measureClusters(ctx context.Context, o *options, t transport) (clusterReport, error) {
	systems := o.selectedSystems(t)
	if slices.Contains(o.systems, "etcd") {
		systems = append(systems, etcdTransaction{etcd{t}})
	}
	names, versions, err := checkSystems(systems)
	if err != nil {
		return clusterReport{}, err
	}
	r := clusterReport{Systems: names}
	r.About = aboutMachine() + ", " + o.aboutClusters() + versions
	if i := slices.Index(names, "ZooKeeper"); i >= 0 {
		names[i] += ", plaintext"
	}
	var clusters []*cluster
	for i, s := range systems {
		clusters = append(clusters, &cluster{system: s, name: names[i], slowDisks: o.syncDelay > 0})
	}
	rows := o.rows()
	if len(rows) == 0 {
		return r, errors.New("failover needs -members 3")
	}
	dir, err := dataDir()
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	for i, c := range clusters {
		fmt.Fprintln(os.Stderr, "starting and warming up", c.name)
		defer c.stop()
		if err := c.start(ctx, filepath.Join(dir, fmt.Sprint(i)), o.members); err != nil {
			return r, fmt.Errorf("starting %s: %w", c.name, err)
		}
		c.delaySyncs(o.syncDelay)
		if err := o.warmUp(ctx, c); err != nil {
			return r, fmt.Errorf("warming up %s: %w", c.name, err)
		}
	}
	for _, row := range rows {
		if row.Samples, err = o.alternate(ctx, row, clusters); err != nil {
			return r, err
		}
		r.Rows = append(r.Rows, row)
	}
	return r, nil
}

// checkSystems returns the systems' names, and their versions as a suffix for a report's heading.
func checkSystems(systems []system) (names []string, versions string, err error) {
	for _, s := range systems {
		name, version, err := s.check()
		if err != nil {
			return nil, "", err
		}
		if version != "" {
			versions += ", " + name + " " + version
		}
		names = append(names, name)
	}
	return names, versions, nil
}

func (o *options) roundDuration() time.Duration { return cmp.Or(o.duration, 3*time.Second) }

func (o *options) aboutClusters() string {
	about := fmt.Sprintf("%s with TLS and authentication, %v added to each sync, medians of %s of %v",
		counted(o.members, "member"), o.syncDelay, counted(o.rounds, "round"), o.roundDuration())
	if o.follower {
		about += ", through a follower"
	}
	return about
}

// selectedSystems returns the systems of -systems. ZooKeeper ignores t, and always uses plaintext.
func (o *options) selectedSystems(t transport) (list []system) {
	for _, name := range o.systems {
		switch name {
		case "distlock":
			for _, b := range o.builds {
				list = append(list, distlock{build: b, transport: t, unary: o.follower})
			}
		case "etcd":
			list = append(list, etcd{t})
		case "zookeeper":
			list = append(list, zooKeeper{o.zooKeeperClassPath})
		}
	}
	return list
}

var handoffs = workload{workers: 8, connections: 8, sameName: true}

// rows returns the selected measurements. Failover is last, because a restarted JVM is cold.
func (o *options) rows() (list []row) {
	for _, n := range o.workers {
		w := workload{workers: n, connections: min(n, o.connections)}
		list = append(list, row{kind: "grants", Title: "Fresh locks, " + counted(n, "worker"), workload: w})
	}
	list = append(list,
		row{kind: "holds", Title: "Holds of 10 ms, 8 workers", workload: workload{workers: 8, connections: 8, hold: arrivalHold}},
		row{kind: "independent", Title: "Holds of 10 ms, independent arrivals", workload: workload{connections: 8, hold: arrivalHold, independent: true}},
		row{kind: "pairs", Title: "Acquire and release, 1 worker", workload: workload{workers: 1, connections: 1, sameName: true}},
		row{kind: "handoffs", Title: "Handoffs of one lock, 8 workers", workload: handoffs})
	if o.members > 1 {
		list = append(list, row{kind: "failover", Title: failoverTitle})
	}
	return slices.DeleteFunc(list, func(r row) bool { return !slices.Contains(o.measurements, r.kind) })
}

// warmUp runs both kinds of workload without recording them.
func (o *options) warmUp(ctx context.Context, c *cluster) error {
	d := o.roundDuration() / 2
	if _, usesJVM := c.system.(zooKeeper); usesJVM {
		d *= 15 // for the just-in-time compiler
	}
	for _, w := range []workload{{workers: 64, connections: 8}, handoffs} {
		if !canMeasure(c, row{workload: w}) {
			continue
		}
		if _, err := w.measure(ctx, c, o.follower, d); err != nil {
			return err
		}
	}
	return nil
}

// canMeasure is false for the rows in which a bare transaction would have to wait, or would repeat etcd's result.
func canMeasure(c *cluster, r row) bool {
	if _, isBare := c.system.(etcdTransaction); !isBare {
		return true
	}
	isContended := r.workload.sameName && r.workload.workers > 1
	return !isContended && !r.isFailover()
}

// alternate measures one row on every cluster in turn. Each round starts with a different cluster.
func (o *options) alternate(ctx context.Context, r row, clusters []*cluster) ([][]sample, error) {
	samples := make([][]sample, len(clusters))
	for round := range o.rounds {
		for turn := range clusters {
			i := (round + turn) % len(clusters)
			if !canMeasure(clusters[i], r) {
				continue
			}
			s, err := o.measureOnce(ctx, r, clusters[i])
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", clusters[i].name, r.Title, err)
			}
			fmt.Fprintf(os.Stderr, "%s, round %d: %s %s\n", r.Title, round+1, clusters[i].name, r.format(s))
			samples[i] = append(samples[i], s)
		}
	}
	return samples, nil
}

func (o *options) measureOnce(ctx context.Context, r row, c *cluster) (sample, error) {
	if r.isFailover() {
		return measureFailover(ctx, c)
	}
	return r.workload.measure(ctx, c, o.follower, o.roundDuration())
}
