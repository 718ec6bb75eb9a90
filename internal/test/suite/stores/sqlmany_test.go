package stores

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/redisfence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// TestWritersToOtherResourcesDoNotConflict checks that writers to different resources neither block nor
// fail at any isolation level, even if the guard's table is so small that PostgreSQL scans all of it.
func TestWritersToOtherResourcesDoNotConflict(t *testing.T) {
	for _, on := range databases[:2] { // SQLite has one writer at a time
		for _, level := range levels[on] {
			t.Run(on.name+"/"+level, func(t *testing.T) {
				x := newTexts(t, on, openDSN(t, on.driver, on.dsn(t)+level))
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				if err := errors.Join(x.guard.Raise(ctx, "a", pass(7)), x.guard.Raise(ctx, "b", pass(7))); err != nil {
					t.Fatal(err)
				}
				execute(t, x, map[sqlfence.Dialect]string{sqlfence.PostgreSQL: "ANALYZE %[2]s", sqlfence.MySQL: "ANALYZE TABLE %[2]s"}[on.dialect])
				var writers [2]*sql.Tx
				var admissions [2]*sqlfence.Admission
				for i, name := range []string{"a", "b"} {
					tx, err := x.db.BeginTx(ctx, nil)
					if err != nil {
						t.Fatal(err)
					}
					defer tx.Rollback()
					writers[i] = tx
					// One resource already has a row, and the other is new.
					if admissions[i], err = x.guard.AdmitAll(ctx, tx, map[string]fence.Pass{name: pass(7), "first " + name: pass(7)}); err != nil {
						t.Fatal(err)
					}
				}
				for i := range writers {
					if err := admissions[i].Confirm(ctx); err != nil {
						t.Error(err)
					}
				}
				for _, tx := range writers {
					if err := tx.Commit(); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
}

// TestThousandResources checks that 1,000 resources with 4 KiB names are admitted together, and that none
// is admitted if one pass is stale.
func TestThousandResources(t *testing.T) {
	odd := strings.Repeat("é\x00'\"%s{}\\ $1", 4<<10/15)
	passes := func(token fence.Token) map[string]fence.Pass {
		all := map[string]fence.Pass{}
		for i := range 1000 {
			all[fmt.Sprint(odd, i)] = pass(token)
		}
		return all
	}
	check := func(t *testing.T, writeAll func(map[string]fence.Pass) error) {
		if err := writeAll(passes(7)); err != nil {
			t.Fatalf("%.500v", err)
		}
		one := passes(9)
		one[odd+"500"] = pass(6)
		var stale *fence.StaleError
		if err := writeAll(one); !errors.As(err, &stale) || stale.Resource != odd+"500" || stale.Stored != 7 {
			t.Errorf("with one stale pass: %.100v", err)
		}
		if err := writeAll(passes(8)); err != nil {
			t.Errorf("the rejected write raised a floor: %.100v", err)
		}
	}
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			x := newTexts(t, on, on.open(t))
			check(t, func(all map[string]fence.Pass) error {
				return x.guard.WriteAll(t.Context(), all, func(*sql.Tx) error { return nil })
			})
		})
	}
	t.Run("Redis", func(t *testing.T) {
		v := newValues(openRedis(t, redisServer), redisfence.Tag("all"))
		check(t, func(all map[string]fence.Pass) error { return v.guard.WriteAll(t.Context(), all, nil) })
	})
}

// commitLossConn is a connection that drops the response to the first COMMIT, so the client cannot know
// whether it committed.
type commitLossConn struct {
	lossyConn
	done *atomic.Bool
}

func (d commitLossConn) Write(p []byte) (int, error) {
	if bytes.Contains(bytes.ToLower(p), []byte("commit")) && d.done.CompareAndSwap(false, true) {
		d.lose.Store(true)
	}
	return d.Conn.Write(p)
}

// TestLostCommitResponse checks that Write returns an error and does not retry. The caller's own retry can
// see in its transaction that the first write was applied.
func TestLostCommitResponse(t *testing.T) {
	on := databases[0]
	ctx := t.Context()
	config, err := pgx.ParseConfig(on.dsn(t))
	if err != nil {
		t.Fatal(err)
	}
	var lose, done atomic.Bool
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return commitLossConn{lossyConn{conn, &lose}, &done}, err
	}
	db := stdlib.OpenDB(*config)
	defer db.Close()
	x := newTexts(t, on, db)
	runs := 0
	pay := func() error {
		return x.guard.Write(ctx, "r", pass(7), func(tx *sql.Tx) error {
			runs++
			var paid int
			if err := tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+x.table).Scan(&paid); err != nil || paid > 0 {
				return err
			}
			return x.append(ctx, tx, "r", "paid")
		})
	}
	if err := pay(); err == nil || !done.Load() || runs != 1 {
		t.Errorf("%v after %d runs; a response was lost: %t", err, runs, done.Load())
	}
	if err := pay(); err != nil {
		t.Error("again:", err)
	}
	if text, err := x.Read(ctx, "r"); err != nil || text != "paid" {
		t.Errorf("read %q, %v", text, err)
	}
}
