package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// workload is what a client does while it holds the lock.
type workload string

const (
	mutexOnly  workload = "mutex"       // wait
	plainSet   workload = "set"         // read a set, wait, and write it back with a new element
	guardedSet workload = "guarded set" // the same, behind a guard

	// These long holds repeat the guarded update until the guard rejects one, or the library reports the lock lost.
	untilDeadline workload = "stop at the deadline"
	pastDeadline  workload = "work past the deadline" // distlock uses MaxDoubt, and etcd ignores the end of its session
)

func (w workload) isLongHold() bool { return w == untilDeadline || w == pastDeadline }
func (w workload) isGuarded() bool  { return w == guardedSet || w.isLongHold() }

var workloads = []workload{mutexOnly, plainSet, guardedSet}

const (
	clientsPerWorkload = 3
	workTime           = 200 * time.Millisecond
	acquireTimeout     = 10 * time.Second
)

// hold is one client's use of the lock. The client reports it after acquiring, and again with the outcome before releasing.
// In a long hold, the client reports each update as a hold of its own.
type hold struct {
	Client                        int
	Requested, Acquired, Finished time.Duration
	Added                         string // the element, if the database acknowledged the write
	Rejected                      bool   // by the guard
}

// now reads the monotonic clock, which all processes on the machine share.
func now() time.Duration {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return time.Duration(t.Nano())
}

func setName(system string, w workload) string { return system + "/" + string(w) }

// runClient runs a workload until the process is killed. It returns only unexpected errors.
func runClient(cfg config) error {
	locks := systems[cfg.System]
	if err := locks.connect(); err != nil {
		return err
	}
	db, err := sql.Open("pgx", cfg.DSN)
	if err != nil {
		return err
	}
	row := setRow{db, setName(cfg.System, cfg.Workload)}
	reports := json.NewEncoder(os.Stdout)
	updates := 0
	for {
		requested := now()
		ctx, cancel := context.WithTimeout(context.Background(), acquireTimeout)
		g, err := locks.acquire(ctx, row.name, cfg.Workload)
		cancel()
		if err != nil {
			log.Print("acquire: ", err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		for {
			updates++
			h := hold{Client: cfg.Client, Requested: requested, Acquired: now()}
			reports.Encode(h)
			h.Added, err = row.work(context.Background(), cfg.Workload, g, fmt.Sprintf("%d.%d", cfg.Client, updates))
			h.Finished = now()
			h.Rejected = errors.Is(err, errOwnerChanged) || errors.As(err, new(*fence.StaleError))
			if err != nil && !h.Rejected {
				return err
			}
			reports.Encode(h)
			if !cfg.Workload.isLongHold() || h.Rejected || g.isLost() {
				break
			}
		}
		ctx, cancel = context.WithTimeout(context.Background(), leaseTTL)
		if err := g.release(ctx); err != nil {
			log.Print("release: ", err)
		}
		cancel()
	}
}

// setRow is a set in PostgreSQL, stored as a list of words.
type setRow struct {
	db   *sql.DB
	name string
}

var (
	guard           = sqlfence.Column{Dialect: sqlfence.PostgreSQL, Table: "sets", Key: "name"}
	errOwnerChanged = errors.New("another client has claimed the row")
)

// work runs the critical section. It returns element if the database acknowledged adding it.
func (r setRow) work(ctx context.Context, w workload, g grant, element string) (added string, err error) {
	if w == mutexOnly {
		time.Sleep(workTime)
		return "", nil
	}
	if w.isGuarded() {
		if err := r.claim(ctx, g); err != nil {
			return "", err
		}
	}
	elements, err := r.read(ctx)
	if err != nil {
		return "", err
	}
	time.Sleep(workTime)
	elements += " " + element
	if w.isGuarded() {
		err = r.writeGuarded(ctx, g, elements)
	} else {
		_, err = r.db.ExecContext(ctx, "UPDATE sets SET elements = $1 WHERE name = $2", elements, r.name)
	}
	if err != nil {
		return "", err
	}
	return element, nil
}

func (r setRow) read(ctx context.Context) (elements string, err error) {
	err = r.db.QueryRowContext(ctx, "SELECT elements FROM sets WHERE name = $1", r.name).Scan(&elements)
	return elements, err
}

// claim shuts out earlier holders, so that they cannot write after this holder has read.
func (r setRow) claim(ctx context.Context, g grant) error {
	if g.owner == "" {
		return guard.Raise(ctx, r.db, r.name, g.pass, r.name)
	}
	_, err := r.db.ExecContext(ctx, "UPDATE sets SET owner = $1 WHERE name = $2", g.owner, r.name)
	return err
}

func (r setRow) writeGuarded(ctx context.Context, g grant, elements string) error {
	if g.owner == "" {
		return guard.Update(ctx, r.db, r.name, g.pass, r.name, "elements = $1", elements)
	}
	const update = "UPDATE sets SET elements = $1 WHERE name = $2 AND owner = $3 RETURNING true"
	err := r.db.QueryRowContext(ctx, update, elements, r.name, g.owner).Scan(new(bool))
	if errors.Is(err, sql.ErrNoRows) {
		return errOwnerChanged
	}
	return err
}
