// Command outbox publishes the messages in a PostgreSQL table. Any number of instances share the
// tenants, and each tenant has one worker, which keeps its messages in order.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence/sqlfence"
)

// queryTimeout ends a call on a dead connection, as after a database failover.
const queryTimeout = 10 * time.Second

var ttl = flag.Duration("ttl", client.DefaultTTL, "how long the tenants of a dead worker stay locked")

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	locks, err := client.NewFromEnv()
	if err != nil {
		return err
	}
	defer locks.Close()

	// A worker that cannot reach the database leaves the group, so that the others take its tenants.
	for ctx.Err() == nil {
		if err := ping(ctx, db); err != nil {
			log.Print("waiting for the database: ", err)
			time.Sleep(time.Second)
			continue
		}
		healthy, leave := context.WithCancel(ctx)
		go func() {
			defer leave()
			awaitOutage(healthy, db)
		}()
		err := divide(healthy, db, locks)
		hasLeft := healthy.Err() != nil
		leave()
		if !hasLeft {
			return err
		}
	}
	return ctx.Err()
}

// ping uses its own connection, because a pool that is busy is not an outage.
func ping(ctx context.Context, db *pgxpool.Pool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, db.Config().ConnConfig)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

// awaitOutage returns when three checks in a row have failed, or ctx is done.
func awaitOutage(ctx context.Context, db *pgxpool.Pool) {
	for failures := 0; failures < 3; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(2 * time.Second):
		}
		if ping(ctx, db) == nil {
			failures = 0
		} else {
			failures++
		}
	}
	log.Print("leaving the group, because the database does not respond")
}

func divide(ctx context.Context, db *pgxpool.Pool, locks *client.Client) error {
	tenants := func(ctx context.Context) ([]string, error) {
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		rows, _ := db.Query(ctx, "SELECT name FROM tenants") // CollectRows returns the error
		return pgx.CollectRows(rows, pgx.RowTo[string])
	}
	log.Printf("worker %d is joining the group", os.Getpid())
	return locks.Divide(ctx, "outbox", tenants, func(ctx context.Context, tenant string, lock *client.Lock) error {
		log.Printf("starting %s with token %d", tenant, lock.Token())
		defer log.Printf("stopped %s", tenant)
		for ctx.Err() == nil {
			// A message in progress is finished, because the lock stays held until this function returns.
			err := publishNext(lock.Context(), db, tenant, lock)
			if errors.Is(err, pgx.ErrNoRows) {
				time.Sleep(200 * time.Millisecond)
			} else if err != nil {
				return err // Divide logs it, and calls this function again
			}
		}
		return nil
	}, client.TTL(*ttl))
}

// publishNext publishes and removes a tenant's oldest message. A worker that dies before the commit
// leaves the message to its successor, so a message may be published twice.
func publishNext(ctx context.Context, db *pgxpool.Pool, tenant string, lock *client.Lock) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout) // a call that hangs would keep the tenant from moving
	defer cancel()
	// An admission uses up a transaction ID, so an idle tenant only reads. The message itself is read after the admission.
	if err := db.QueryRow(ctx, "SELECT FROM outbox WHERE tenant = $1 LIMIT 1", tenant).Scan(); err != nil {
		return err
	}
	return sqlfence.ErrorFrom(pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		pass := lock.Pass()
		if _, err := tx.Exec(ctx, "SELECT distlock.distlock_admit($1, $2, $3)", lock.Name(), pass.Token, pass.Floor); err != nil {
			return err
		}
		var id int64
		var body string
		const take = "DELETE FROM outbox WHERE id = (SELECT min(id) FROM outbox WHERE tenant = $1) RETURNING id, body"
		if err := tx.QueryRow(ctx, take, tenant).Scan(&id, &body); err != nil {
			return err
		}
		log.Printf("published message %d of %s: %s", id, tenant, body) // a real worker would call a broker
		return nil
	}))
}
