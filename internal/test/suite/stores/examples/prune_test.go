//go:build examples

package examples

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/redisfence"
	"github.com/distlock/distlock/fence/sqlfence"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

func testPrunePostgres(t *testing.T) {
	t.Parallel()
	url := startPostgres(t)
	db, err := sql.Open("pgx", url)
	check(t, err)
	defer db.Close()
	guard, err := sqlfence.New(db, sqlfence.PostgreSQL, "distlock.distlock_fence")
	check(t, err)
	functions, err := guard.Functions()
	check(t, err)
	_, err = db.Exec(functions)
	check(t, err)
	testPrune(t, guard.Raise, "DATABASE_URL='"+url+"'; "+documented(t, "docs/fencing.md", "sh", "DELETE FROM"))
}

func testPruneRedis(t *testing.T) {
	t.Parallel()
	store, err := servers.Redis(false)
	check(t, err)
	defer store.Stop()
	connection := redis.NewClient(&redis.Options{Addr: store.DSN})
	defer connection.Close()
	guard, err := redisfence.New(redisfence.EvalFunc(func(ctx context.Context, script string, keys []string, args ...any) (any, error) {
		return connection.Eval(ctx, script, keys, args...).Result()
	}))
	check(t, err)
	write := func(ctx context.Context, name string, pass fence.Pass) error { // unlike Raise, it leaves other keys beside the floor
		return guard.Write(ctx, name, pass, []redisfence.Command{redisfence.Do("INCR", guard.Key(name, "writes"))})
	}
	testPrune(t, write, strings.ReplaceAll(documented(t, "docs/fencing.md", "sh", "redis-cli"), "redis-cli", "redis-cli -u redis://"+store.DSN))
}

// testPrune checks that a recipe in docs/fencing.md has exactly the risk that the page states.
func testPrune(t *testing.T, admit func(context.Context, string, fence.Pass) error, prune string) {
	srv, dir := startLockServer(t), t.TempDir() // its tokens have 16 digits
	hold := func(name string, opts ...client.AcquireOption) *client.Lock {
		lock, err := srv.locks.Acquire(t.Context(), name, opts...)
		check(t, err)
		check(t, admit(t.Context(), name, lock.Pass()))
		return lock
	}
	passes := make(map[string]fence.Pass) // a stale one for each lock
	replace := func(old *client.Lock, opts ...client.AcquireOption) {
		passes[old.Name()] = old.Pass()
		check(t, old.Release(t.Context()))
		hold(old.Name(), opts...)
	}
	expect := func(name string, wantStale bool) {
		t.Helper()
		err := admit(t.Context(), name, passes[name])
		if isStale := errors.As(err, new(*fence.StaleError)); isStale != wantStale {
			t.Errorf("the old pass for %s got %v, want stale = %t", name, err, wantStale)
		} else if !isStale {
			check(t, err)
		}
	}

	const old = `orders/ann's "old" order`
	replace(hold(old))
	replace(hold("billing"))
	shared := hold("orders/shared", client.Shared())
	hold("orders/shared", client.Shared())
	long := hold("orders/long")
	const inDir = `root=$PWD; distlock() { go run -C "$root" ./cmd/distlock "$@"; }; cd %s; %s`
	srv.start(fmt.Sprintf(inDir, dir, documented(t, "docs/fencing.md", "sh", ">cutoff"))).exits(0)
	replace(long)
	replace(shared, client.Shared())
	replace(hold("orders/new"))
	for name := range passes {
		expect(name, true)
	}

	srv.start(fmt.Sprintf(inDir, dir, prune)).exits(0)
	for name := range passes {
		expect(name, name != old && name != "orders/shared")
	}
}
