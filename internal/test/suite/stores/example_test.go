package stores

// These examples run each guard against a real store and a real lock server. In all of them, Alice
// acquires a lock that is never renewed, which is how a paused process looks from the outside. Bob
// acquires the lock when her lease expires, and then both write.
//
// example_setup_test.go starts the servers. In your own program, use your servers' addresses.

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	_ "github.com/go-sql-driver/mysql" // driver "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // driver "pgx"
	"github.com/redis/go-redis/v9"
	_ "modernc.org/sqlite" // driver "sqlite"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/redisfence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// A sqlfence.Guard keeps floors in its own table, and protects everything that a transaction does.
func Example_postgreSQL() {
	ctx := context.Background()
	db, err := sql.Open("pgx", exampleDSN("pgx", postgresServer)) // postgres://user@localhost/bank
	must(err)
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)")
	must(err)
	_, err = db.ExecContext(ctx, "INSERT INTO accounts VALUES (1, 100)")
	must(err)

	guard, err := sqlfence.New(db, sqlfence.PostgreSQL, "")
	must(err)
	must(guard.CreateTable(ctx))

	payAsBobThenAlice(ctx, func(pass fence.Pass, amount int) error {
		return guard.Write(ctx, "account/1", pass, func(tx *sql.Tx) error {
			// Everything in tx is atomic with the check of the pass.
			var balance int
			if err := tx.QueryRowContext(ctx, "SELECT balance FROM accounts WHERE id = 1").Scan(&balance); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = $1 WHERE id = 1", balance+amount)
			return err
		})
	})
	printBalance(ctx, db)
	// Output:
	// bob: <nil>
	// alice: resource "account/1": token 1 is stale, the resource has seen 2
	// balance: 150
}

// A sqlfence.Column keeps the floor in the guarded row, so one UPDATE compares, raises and writes.
func Example_mySQL() {
	ctx := context.Background()
	db, err := sql.Open("mysql", exampleDSN("mysql", mysqlServer)) // user:password@tcp(localhost:3306)/bank
	must(err)
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL, fence BIGINT NOT NULL DEFAULT 0) ENGINE=InnoDB")
	must(err)
	_, err = db.ExecContext(ctx, "INSERT INTO accounts (id, balance) VALUES (1, 100)")
	must(err)

	accounts := sqlfence.Column{Dialect: sqlfence.MySQL, Table: "accounts", Key: "id", Floor: "fence"}

	payAsBobThenAlice(ctx, func(pass fence.Pass, amount int) error {
		return accounts.Update(ctx, db, "account/1", pass, 1, "balance = balance + ?", amount)
	})
	printBalance(ctx, db)
	// Output:
	// bob: <nil>
	// alice: resource "account/1": token 1 is stale, the resource has seen 2
	// balance: 150
}

// Admit and Confirm guard a transaction that the program begins and commits itself.
func Example_sqlite() {
	ctx := context.Background()
	file, remove := exampleFile()
	defer remove()
	// Without a busy timeout, concurrent writes fail instead of waiting. Without the write-ahead log, a
	// power failure can undo a commit.
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)")
	must(err)
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
	must(err)
	_, err = db.ExecContext(ctx, "INSERT INTO accounts VALUES (1, 100)")
	must(err)

	guard, err := sqlfence.New(db, sqlfence.SQLite, "")
	must(err)
	must(guard.CreateTable(ctx))

	payAsBobThenAlice(ctx, func(pass fence.Pass, amount int) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		// Admit comes first, so that all reads and writes are atomic with the check.
		admission, err := guard.Admit(ctx, tx, "account/1", pass)
		if err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + ? WHERE id = 1", amount); err != nil {
			return err
		}
		// Confirm comes last, to verify that nothing has ended the transaction early.
		if err := admission.Confirm(ctx); err != nil {
			return err
		}
		return tx.Commit()
	})
	printBalance(ctx, db)
	// Output:
	// bob: <nil>
	// alice: resource "account/1": token 1 is stale, the resource has seen 2
	// balance: 150
}

// A redisfence.Guard runs the check and the commands in one Lua script.
func Example_redis() {
	ctx := context.Background()
	store := redis.NewClient(&redis.Options{Addr: exampleRedisAddress()}) // localhost:6379
	defer store.Close()

	eval := func(ctx context.Context, script string, keys []string, args ...any) (any, error) {
		return store.Eval(ctx, script, keys, args...).Result()
	}
	config := func(ctx context.Context, name string) (string, error) {
		all, err := store.ConfigGet(ctx, name).Result()
		return all[name], err
	}
	guard, err := redisfence.New(redisfence.EvalFunc(eval), redisfence.Config(config))
	must(err)
	must(guard.Check(ctx)) // reports settings that could lose floors

	key := guard.Key("account/1", "balance") // in the same cluster slot as the floor
	payAsBobThenAlice(ctx, func(pass fence.Pass, amount int) error {
		return guard.Write(ctx, "account/1", pass, []redisfence.Command{redisfence.Do("INCRBY", key, amount)})
	})
	balance, err := store.Get(ctx, key).Int()
	must(err)
	fmt.Println(key, balance)
	// Output:
	// bob: <nil>
	// alice: resource "account/1": token 1 is stale, the resource has seen 2
	// {account/1}:balance 50
}

// payAsBobThenAlice lets Alice's lock expire and grants it to Bob. It then calls pay with Bob's pass,
// and afterwards with Alice's stale one.
func payAsBobThenAlice(ctx context.Context, pay func(pass fence.Pass, amount int) error) {
	address, stop := exampleLockServer()
	defer stop()
	locks, err := client.New([]string{address}) // localhost:50051
	must(err)
	defer locks.Close()

	alice, err := locks.Acquire(ctx, "account/1", client.TTL(time.Second), client.NoRenew())
	must(err)
	bob, err := locks.Acquire(ctx, "account/1") // waits until Alice's lease expires
	must(err)
	fmt.Println("bob:", pay(bob.Pass(), 50))
	fmt.Println("alice:", pay(alice.Pass(), 30))
	must(bob.Release(ctx))
}

func printBalance(ctx context.Context, db *sql.DB) {
	var balance int
	must(db.QueryRowContext(ctx, "SELECT balance FROM accounts WHERE id = 1").Scan(&balance))
	fmt.Println("balance:", balance)
}

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}
