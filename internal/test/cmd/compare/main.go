// Command compare benchmarks distlock against other lock services, and regenerates the plots and tables in
// docs/performance.md and docs/dev/benchmarks.md. It starts its own servers on loopback, keeps their data in $TMPDIR, and needs Linux.
// Each comparison first waits until the load average is below 1.
//
//	make compare
//	compare -only cluster -systems distlock -distlock old=./old -distlock 'new=./new --history-mib 0'
//	compare -only faults -faults A,H -systems distlock,etcd -distlock ./distlock
//	compare -only crash -setups limits,etcd -rounds 1 -distlock ./distlock
//	compare -only crowd -holders 5000 -tls=false -rounds 1 -crowd-fault freeze -distlock ./distlock
//	compare -only storm -storms cold,restart -ecdsa 5000 -systems distlock -distlock ./distlock
//	compare -only survival -rows cut,late -kinds Java,run -ttls 5s -clients HEAD~1 -distlock ./distlock
//
// The single-server comparison runs `distlock bench` beside Redis and etcd.
//
// The language comparison runs the Python, TypeScript and Java clients, with and without TLS and a token file, beside a Redis lock in the
// same language. All servers sync every write, with the delay of -sync-delay. It builds and lints its programs first, and must run in the repository's root.
//
// The arrival comparison runs Python's threads in plaintext, and does not delay syncs. Requests arrive at random, whether or not earlier
// ones have finished (an open loop), and compete for a few locks. In each round, all clients get the same schedule.
//
// The cluster comparison runs three members each of distlock, etcd and ZooKeeper with their default durable
// settings. distlock has the security of docs/production.md, and etcd has TLS and authentication. ZooKeeper has neither.
// Package slowdisk delays every fsync and fdatasync, as network storage would.
// Each system is warmed up, and then the systems take turns in every round. Clients connect to the leader, and create their sessions
// (leases) before the clock starts. The workers share up to eight clients. The operations are:
//
//	           Acquire                                     Release
//	distlock   Lease.Acquire: one write                    Lock.Release: one write
//	etcd       concurrency.Mutex.Lock: one transaction;    Unlock: one delete
//	           a waiter also watches and reads
//	ZooKeeper  zk.Lock.Lock: one create and one listing;   Unlock: one delete
//	           a waiter also watches and lists again
//
// For a name that was never used, ZooKeeper's recipe takes two more writes: a create that fails, and the
// creation of the lock's parent node. The measurements are:
//
//   - grants: each worker acquires names that were never used, and keeps them.
//   - holds: eight workers acquire names that were never used, and release them after 10 ms.
//   - independent: the same holds, but 200 requests a second arrive at random, whether or not earlier ones have finished.
//   - pairs: one worker acquires and releases the same name, so ZooKeeper needs no extra writes.
//   - handoffs: eight workers, each with its own connection, acquire and release the same name.
//   - failover: the time from kill -9 of the leader to the next grant. One client knows all members and starts an
//     attempt every 10 ms. The result includes each system's default time to notice the failure
//     and its client's delay before reconnecting (up to 1 s for ZooKeeper).
//
// The fault comparison starts a new cluster for each fault in faults.go and each system. Fifty clients hold one
// lock each, and five more request a free lock every 20 ms in turn. All of them know every member, and have their
// library's default settings, except for limitHandshake. docs/dev/benchmarks.md defines the figures.
//
// The crash comparison runs a service of three instances on eight busy locks, once for each setup in crashes.go, and kills or
// freezes one instance. Syncs are not delayed. docs/dev/benchmarks.md describes the method.
//
// The crowd comparison gives thousands of holders their own clients, and repeats one fault under the same grant
// load. Syncs are not delayed. Lost holders are replaced before the next round. The holders run in worker
// processes, as few as the open file limit allows.
//
// The storm comparison puts the servers on one CPU, and makes a crowd of TLS clients connect at once: in a cold start, and after
// restarts. docs/dev/benchmarks.md describes the method.
//
// The survival comparison starts a new cluster for each fault in survival.go, with holders in every language and under
// distlock run. Syncs are not delayed. It must run in the repository's root. docs/dev/benchmarks.md describes the method.
//
// The capacity comparison grows a crowd and kills the leader at each size, until holders are lost. The servers have one CPU. It can take
// most of an hour, so it runs only with -only capacity.
//
// All members and clients share the machine's CPUs and disk, and the network adds no delay.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// options holds the command line.
type options struct {
	only, docs, results string
	drawOnly            bool
	duration, quietWait time.Duration
	builds              []build

	// For the cluster comparison.
	systems, measurements        []string
	workers                      []int
	members, rounds, connections int
	syncDelay                    time.Duration
	follower                     bool
	zooKeeperClassPath           string

	faults []string // IDs, for the fault comparison

	// For the crash comparison.
	setups        []string // IDs
	crashInstance string   // an instanceConfig in JSON, if this process is an instance

	// For the crowd comparison.
	holders     int
	ttl         time.Duration
	tlsModes    []bool
	crowdFault  string
	crowdWorker string // a workerConfig in JSON, if this process is a worker

	// For the storm comparison.
	storms       []string // IDs
	stormRounds  int
	ecdsaClients int // 0 selects an RSA key, and sizes the crowd by its cost

	// For the survival comparison, whose crowds also use holders and ttl.
	scenarios, kinds []string
	ttls             []time.Duration
	repeat           int
	oneKindAtATime   bool
	clients          string // a commit, or empty for this checkout
}

// build is a distlock binary and the extra flags for its servers.
type build struct {
	name, path string
	flags      []string
}

func main() {
	o := parseFlags()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	err := compare(ctx, o)
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func parseFlags() *options {
	o := &options{
		systems:      []string{"distlock", "etcd", "zookeeper"},
		measurements: []string{"grants", "holds", "independent", "pairs", "handoffs", "failover"},
		workers:      []int{1, 8, 64},
		faults:       faultIDs(),
		setups:       lockSetupIDs(),
		tlsModes:     []bool{false, true},
		storms:       stormIDs(),
		scenarios:    scenarioIDs(),
		kinds:        holderKinds,
		ttls:         survivalTTLs,
	}
	flag.StringVar(&o.only, "only", "", "run only one comparison: cluster, single, languages, arrivals, faults, crash, survival, crowd, storm or capacity")
	flag.StringVar(&o.docs, "docs", "", "docs `directory` to update; without it, the tables are only printed")
	flag.StringVar(&o.results, "results", "", "`directory` in which to store the results")
	flag.BoolVar(&o.drawOnly, "draw", false, "use the stored -results without measuring")
	flag.DurationVar(&o.duration, "duration", 0,
		"length of each measurement (default 3s per round for cluster, 1s for languages, 5s for arrivals; 6s for single, 20s for faults)")
	flag.DurationVar(&o.quietWait, "quiet-wait", 10*time.Minute, "how long each comparison waits for a load below 1 before it fails; 0 skips the wait")
	flag.Func("distlock", "distlock binary as `'[NAME=]PATH [SERVER FLAGS]'`; repeat it to compare binaries in clusters", o.addBuild)
	subsetFlag("systems", &o.systems)
	subsetFlag("faults", &o.faults)
	subsetFlag("measure", &o.measurements)
	flag.Func("workers", "`list` of worker counts for grants (default 1,8,64)", o.setWorkers)
	flag.IntVar(&o.members, "members", 3, "members per cluster: 1 or 3")
	flag.IntVar(&o.rounds, "rounds", 5, "number of rounds")
	flag.IntVar(&o.connections, "connections", 8, "maximum client connections that the workers share for grants")
	flag.DurationVar(&o.syncDelay, "sync-delay", 2*time.Millisecond, "delay added to every sync in the cluster and language comparisons")
	flag.BoolVar(&o.follower, "follower", false, "connect to a follower instead of the leader; distlock then uses unary calls")
	flag.StringVar(&o.zooKeeperClassPath, "zookeeper", "/usr/share/java/zookeeper.jar", "Java class `path` of ZooKeeper")
	flag.IntVar(&o.holders, "holders", 3000, "number of holders in the crowd")
	flag.DurationVar(&o.ttl, "ttl", holderTTL, "TTL of the crowd's leases")
	flag.BoolFunc("tls", "measure the crowd only with TLS, or with -tls=false only in plaintext (default both)", o.setTLS)
	flag.StringVar(&o.crowdFault, "crowd-fault", "kill", "`fault` for the crowd: kill, freeze, rolling, rushed or restart")
	flag.StringVar(&o.crowdWorker, "crowd-worker", "", "internal: run a part of the crowd with this `configuration`")
	subsetFlag("storms", &o.storms)
	flag.IntVar(&o.stormRounds, "storm-rounds", 3, "rounds of the storm comparison")
	flag.IntVar(&o.ecdsaClients, "ecdsa", 0, "run the storm comparison with the default ECDSA key and this `number` of clients")
	subsetFlag("setups", &o.setups)
	flag.StringVar(&o.crashInstance, "crash-instance", "", "internal: run an instance of the crash comparison with this `configuration`")
	subsetFlag("rows", &o.scenarios)
	subsetFlag("kinds", &o.kinds)
	flag.Func("ttls", "`list` of TTLs for the survival comparison (default 3s,5s,10s)", o.setTTLs)
	flag.IntVar(&o.repeat, "repeat", 1, "runs per fault in the survival comparison")
	flag.BoolVar(&o.oneKindAtATime, "one-kind-at-a-time", false, "give each of -kinds its own cluster, so that they do not compete for CPUs")
	flag.StringVar(&o.clients, "clients", "", "take the survival comparison's clients and distlock run from this `commit`")
	flag.IntVar(&nextPort, "ports-above", nextPort, "use loopback ports above this `port`")
	flag.Parse()
	return o
}

// subsetFlag defines a flag that selects some of the values in list.
func subsetFlag(name string, list *[]string) {
	all := *list
	flag.Func(name, "comma-separated `subset` of "+strings.Join(all, ","), func(text string) error {
		*list = strings.Split(text, ",")
		for _, value := range *list {
			if !slices.Contains(all, value) {
				return fmt.Errorf("unknown value %q", value)
			}
		}
		return nil
	})
}

func (o *options) addBuild(text string) error {
	words := strings.Fields(text)
	if len(words) == 0 {
		return errors.New("missing path")
	}
	name, path, named := strings.Cut(words[0], "=")
	if !named {
		name, path = "distlock", words[0]
	}
	o.builds = append(o.builds, build{name, path, words[1:]})
	return nil
}

func (o *options) setWorkers(text string) error {
	o.workers = nil
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 1 {
			return fmt.Errorf("%q is not a positive number", word)
		}
		o.workers = append(o.workers, n)
	}
	return nil
}

func (o *options) setTTLs(text string) error {
	o.ttls = nil
	for word := range strings.SplitSeq(text, ",") {
		ttl, err := time.ParseDuration(word)
		if err != nil || ttl < time.Second {
			return fmt.Errorf("%q is not a duration of at least 1s", word)
		}
		o.ttls = append(o.ttls, ttl)
	}
	return nil
}

func (o *options) setTLS(text string) error {
	useTLS, err := strconv.ParseBool(text)
	o.tlsModes = []bool{useTLS}
	return err
}

func (o *options) validate() error {
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q; quote server flags together with the path", flag.Arg(0))
	case !slices.Contains([]string{"", "cluster", "single", "languages", "arrivals", "faults", "crash", "survival", "crowd", "storm", "capacity"}, o.only):
		return errors.New("-only must be cluster, single, languages, arrivals, faults, crash, survival, crowd, storm or capacity")
	case o.drawOnly && o.results == "":
		return errors.New("-draw needs -results")
	case !o.drawOnly && len(o.builds) == 0:
		return errors.New("no binary to measure; pass -distlock PATH")
	case o.members != 1 && o.members != 3:
		return errors.New("-members must be 1 or 3")
	case o.follower && o.members == 1:
		return errors.New("-follower needs -members 3")
	case o.rounds < 1 || o.connections < 1 || o.repeat < 1:
		return errors.New("-rounds, -connections and -repeat must be at least 1")
	case o.duration < 0 || o.syncDelay < 0 || o.quietWait < 0:
		return errors.New("-duration, -sync-delay and -quiet-wait must not be negative")
	}
	return o.validateCrowd()
}

func (o *options) validateCrowd() error {
	_, knownFault := crowdFaults[o.crowdFault]
	switch {
	case !knownFault:
		return errors.New("-crowd-fault must be kill, freeze, rolling, rushed or restart")
	case o.holders < 1 || o.stormRounds < 1:
		return errors.New("-holders and -storm-rounds must be at least 1")
	case o.ecdsaClients < 0:
		return errors.New("-ecdsa must not be negative")
	case o.ttl < 2*time.Second || o.ttl%time.Second != 0:
		return errors.New("-ttl must be whole seconds and at least 2s, as etcd requires")
	}
	return nil
}

func compare(ctx context.Context, o *options) error {
	if err := o.validate(); err != nil {
		return err
	}
	if o.crowdWorker != "" {
		return serveCrowd(o)
	}
	if o.crashInstance != "" {
		return serveInstance(o)
	}
	selected := func(name string) bool { return o.only == "" || o.only == name }
	if selected("single") && !o.drawOnly { // fail before the cluster comparison, which takes minutes
		if err := checkSingle(o); err != nil {
			return err
		}
	}
	if o.only == "capacity" {
		return produce(ctx, o, "capacity", measureCapacities)
	}
	for _, c := range []struct {
		name string
		run  func() error
	}{
		{"cluster", func() error { return produce(ctx, o, "cluster", measureSecureClusters) }},
		{"single", func() error { return produce(ctx, o, "single", measureSingle) }},
		{"languages", func() error { return produce(ctx, o, "languages", measureLanguages) }},
		{"arrivals", func() error { return produce(ctx, o, "arrivals", measureArrivals) }},
		{"faults", func() error { return produce(ctx, o, "faults", measureFaults) }},
		{"crash", func() error { return produce(ctx, o, "crash", measureCrashes) }},
		{"survival", func() error { return produceSurvival(ctx, o) }},
		{"crowd", func() error { return produce(ctx, o, "crowd", measureCrowds) }},
		{"storm", func() error { return produceStorm(ctx, o) }},
	} {
		if !selected(c.name) {
			continue
		}
		if err := c.run(); err != nil {
			return err
		}
	}
	return nil
}

// produce measures one comparison or loads its results, prints its table, and updates the docs.
func produce[R report](ctx context.Context, o *options, name string, measure func(context.Context, *options) (R, error)) error {
	var r R
	var err error
	stored := filepath.Join(o.results, name+".json")
	if o.drawOnly {
		err = load(stored, &r)
	} else {
		if err := waitForQuiet(ctx, o.quietWait, loadAverage); err != nil {
			return err
		}
		r, err = measure(ctx, o)
	}
	if err != nil {
		return err
	}
	fmt.Println(r.table())
	if o.results != "" {
		if err := store(stored, r); err != nil {
			return err
		}
	}
	if o.docs == "" {
		return nil
	}
	if survival, ok := any(r).(survivalReport); ok {
		return errors.Join(publish(survival, o.docs), publish(ttlAdvice(survival), o.docs))
	}
	return publish(r, o.docs)
}

// produceSurvival is produce for the survival comparison, which also updates the manual's TTLs. A run with other
// clients, or with only a part of the table, is stored under another name and leaves the docs alone.
func produceSurvival(ctx context.Context, o *options) error {
	complete := slices.Equal(o.scenarios, scenarioIDs()) && slices.Equal(o.kinds, holderKinds) && slices.Equal(o.ttls, survivalTTLs)
	if complete && o.clients == "" {
		return produce(ctx, o, "survival", measureSurvival)
	}
	return produce(ctx, o.withoutDocs(), "survival-unpublished", measureSurvival)
}

// produceStorm is produce for the storm comparison. It too publishes only the whole table.
func produceStorm(ctx context.Context, o *options) error {
	if slices.Equal(o.storms, stormIDs()) && o.ecdsaClients == 0 {
		return produce(ctx, o, "storm", measureStorms)
	}
	return produce(ctx, o.withoutDocs(), "storm-unpublished", measureStorms)
}

func (o options) withoutDocs() *options {
	o.docs = ""
	return &o
}

func load(file string, into any) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

func store(file string, r report) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}
