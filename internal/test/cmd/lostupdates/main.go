// Lostupdates counts the acknowledged updates that distlock, etcd and Redis lose under the same faults. It is our own
// test, modeled on the lock workloads of jepsen-io/etcd, and not a Jepsen analysis. It needs Linux and root.
//
// The program starts PostgreSQL, and then runs itself once per system, in a private network namespace (experiment.go).
// Each experiment starts three servers, and three client processes per workload (client.go). It applies the seeded
// schedule (faults.go), and checks the clients' reports against the database (check.go).
//
// These choices keep the comparison fair:
//
//   - Every system has three members that sync their logs, default server timeouts, and its usual Go library (systems.go).
//   - Redis runs Redlock on independent servers, because a failover to an asynchronous replica can lose a lock.
//   - etcd's revision goes through the same guard as distlock's token. Redlock has no token, so its guard compares the
//     lock's random value.
//   - No client checks its lock between reading and writing. A check would narrow the window for a pause, but not close it.
//
// The number of lost updates depends on how soon a system replaces a paused holder, so it does not rank the systems.
// A hold is much shorter than the lease, so the experiment does not test how a library reports a loss. Nor does it cover
// clock faults, disk faults, database faults or throughput.
//
// With -outages, the program runs a second experiment instead (outages.go), in which holders keep their locks.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

// config holds the settings that the program passes to its child processes.
type config struct {
	Distlock, Etcd string // the server binaries
	Seed           uint64
	Rounds         int
	Outages        bool
	Dir            string // for data directories and logs
	DSN            string
	System         string
	Workload       workload // set only for a client
	Client         int
}

// plan is what a run compares.
type plan struct {
	systems   []string
	workloads []workload
	faults    []faultKind
	report    func(io.Writer, [][]result) error
}

func (cfg config) plan() plan {
	if cfg.Outages {
		return outagePlan
	}
	return plan{systemNames, workloads, faultKinds, report}
}

func main() {
	log.SetFlags(log.Ltime)
	var cfg config
	flag.StringVar(&cfg.Distlock, "distlock", "distlock", "path of the distlock binary")
	flag.StringVar(&cfg.Etcd, "etcd", "etcd", "path of the etcd binary, version 3.7 or later")
	flag.Uint64Var(&cfg.Seed, "seed", 1, "seed of the fault schedule")
	flag.IntVar(&cfg.Rounds, "rounds", 10, "how often to inject each kind of fault; a round takes about 45 seconds")
	flag.BoolVar(&cfg.Outages, "outages", false, "measure guarded writes during total outages of distlock and etcd instead")
	child := flag.String("child", "", "internal: the configuration of a child process")
	flag.Parse()
	run := runAll
	if *child != "" {
		if err := json.Unmarshal([]byte(*child), &cfg); err != nil {
			log.Fatal(err)
		}
		run = runExperiment
	}
	if cfg.Workload != "" {
		log.Fatal(runClient(cfg))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, cfg); err != nil {
		log.Fatal(err)
	}
}

// childArgs returns the command line that runs this program with cfg.
func (cfg config) childArgs() []string {
	text, _ := json.Marshal(cfg) // cannot fail for strings and numbers
	return []string{os.Args[0], "-child", string(text)}
}

// runAll runs the experiments concurrently, so that all systems see the same machine load, and prints the results.
func runAll(ctx context.Context, cfg config) error {
	if os.Getuid() != 0 {
		return errors.New("cannot create network namespaces; run as root")
	}
	versions, err := serverVersions(cfg)
	if err != nil {
		return err
	}
	postgres, err := servers.Postgres(false) // it never crashes, so it need not sync
	if err != nil {
		return err
	}
	defer postgres.Stop()
	cfg.DSN, err = createTable(ctx, postgres.DSN)
	if err != nil {
		return err
	}
	cfg.Dir, err = os.MkdirTemp("", "distlock-lostupdates")
	if err != nil {
		return err
	}
	log.Printf("logs are in %s, which is removed after a successful run", cfg.Dir)
	plan := cfg.plan()
	results := make([][]result, len(plan.systems))
	group, ctx := errgroup.WithContext(ctx)
	for i, name := range plan.systems {
		group.Go(func() (err error) {
			results[i], err = spawnExperiment(ctx, cfg, name)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	fmt.Printf("%s; seed %d, %d faults\n\n", versions, cfg.Seed, cfg.Rounds*len(plan.faults))
	if err := plan.report(os.Stdout, results); err != nil {
		return err
	}
	return os.RemoveAll(cfg.Dir)
}

// createTable creates the table of sets. It returns a DSN with the Unix socket, which every network namespace can reach.
func createTable(ctx context.Context, dsn string) (string, error) {
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return "", err
	}
	defer db.Close()
	const schema = `CREATE TABLE sets (name text PRIMARY KEY, elements text NOT NULL DEFAULT '', fence bigint NOT NULL DEFAULT 0, owner text)`
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return "", err
	}
	const query = `SELECT format('host=%s port=%s user=%s dbname=%s',
		current_setting('unix_socket_directories'), current_setting('port'), current_user, current_database())`
	var socketDSN string
	err = db.QueryRowContext(ctx, query).Scan(&socketDSN)
	return socketDSN, err
}

// spawnExperiment runs one system's experiment in a new network namespace, which leaves the machine's network untouched.
func spawnExperiment(ctx context.Context, cfg config, system string) ([]result, error) {
	cfg.System = system
	args := cfg.childArgs()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s experiment failed: %w", system, err)
	}
	var results []result
	err = json.Unmarshal(out, &results)
	return results, err
}
