package stores

// These helpers provide servers for the examples, which have no *testing.T.

import (
	"context"
	"database/sql"
	"os"
	"path/filepath"

	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/internal/server"
)

// exampleLockServer starts a new distlock server. It uses an empty data directory, so that its first
// token is 1; an in-memory server would derive its tokens from the clock.
func exampleLockServer() (address string, stop func()) {
	dir, err := os.MkdirTemp("", "distlock-example")
	must(err)
	srv, err := server.New(server.Config{Address: "127.0.0.1", DataDir: filepath.Join(dir, "data")})
	must(err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	return srv.Addr().String(), func() {
		cancel()
		must(<-done)
		must(os.RemoveAll(dir))
	}
}

// exampleDSN returns the address of an SQL server, after dropping the tables that the examples create.
func exampleDSN(driver string, l *lazy) string {
	srv, err := l.ensureStarted()
	must(err)
	db, err := sql.Open(driver, srv.DSN)
	must(err)
	defer db.Close()
	_, err = db.Exec("DROP TABLE IF EXISTS accounts, distlock_fence")
	must(err)
	return srv.DSN
}

// exampleRedisAddress returns the address of an empty, durable Redis server.
func exampleRedisAddress() string {
	srv, err := durableRedis.ensureStarted()
	must(err)
	c := redis.NewClient(&redis.Options{Addr: srv.DSN})
	defer c.Close()
	must(c.FlushAll(context.Background()).Err())
	return srv.DSN
}

// exampleFile returns a path for an SQLite database in a temporary directory.
func exampleFile() (path string, remove func()) {
	dir, err := os.MkdirTemp("", "distlock-example")
	must(err)
	return filepath.Join(dir, "bank"), func() { os.RemoveAll(dir) }
}
