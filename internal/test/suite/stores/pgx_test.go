package stores

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// newPool returns a pool of one connection, so that a write that leaks it blocks the next one.
func (f *fenced) newPool() *pgxpool.Pool {
	config, err := pgxpool.ParseConfig(f.dsn)
	if err != nil {
		f.Fatal(err)
	}
	config.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(f.Context(), config)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(pool.Close)
	return pool
}

func TestWritePgx(t *testing.T) {
	eachRoute(t, func(t *testing.T, dsn string) {
		f := newFenced(t, dsn)
		pool := f.newPool()
		guard, err := sqlfence.New(nil, sqlfence.PostgreSQL, f.schema+".distlock_fence")
		if err != nil {
			t.Fatal(err)
		}
		// write inserts a row, and then calls finish in the transaction.
		write := func(passes map[string]fence.Pass, finish func(tx pgx.Tx, cancel func()) error) error {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			return guard.WritePgx(ctx, pool, passes, func(tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, f.expand(insert)); err != nil {
					return err
				}
				return finish(tx, cancel)
			})
		}
		succeed := func(pgx.Tx, func()) error { return nil }
		current := map[string]fence.Pass{"job": pass(7), "other": pass(7)}
		if err := write(current, succeed); err != nil {
			t.Fatal(err)
		}

		err = write(map[string]fence.Pass{"job": pass(7), "other": pass(6)}, succeed)
		if stale, ok := errors.AsType[*fence.StaleError](err); !ok || stale.Resource != "other" {
			t.Errorf("a write with one stale pass returned %v, want a StaleError for that resource", err)
		}
		if err := write(map[string]fence.Pass{"other": pass(7)}, succeed); !errors.Is(err, sqlfence.ErrNoPass) {
			t.Errorf("a write without the table's lock returned %v, want ErrNoPass", err)
		}

		errWork := errors.New("the work failed")
		for name, test := range map[string]struct {
			finish func(tx pgx.Tx, cancel func()) error
			want   error
		}{
			"error":    {func(pgx.Tx, func()) error { return errWork }, errWork},
			"canceled": {func(_ pgx.Tx, cancel func()) error { cancel(); return nil }, context.Canceled},
			"rollback": {func(tx pgx.Tx, _ func()) error { return tx.Rollback(t.Context()) }, sqlfence.ErrAdmissionLost},
		} {
			if err := write(current, test.finish); !errors.Is(err, test.want) {
				t.Errorf("%s: WritePgx returned %v, want %v", name, err, test.want)
			}
		}
		func() {
			defer func() { _ = recover() }()
			_ = write(current, func(pgx.Tx, func()) error { panic("in the write") })
		}()

		if err := write(current, succeed); err != nil {
			t.Fatal(err)
		}
		if rows := f.value(f.connect(""), "SELECT count(*) FROM $s.t"); rows != "2" {
			t.Errorf("the table has %s rows, want those of the 2 successful writes", rows)
		}
	})
}

func TestWritePgxRefusesAnotherDialect(t *testing.T) {
	guard, err := sqlfence.New(nil, sqlfence.MySQL, sqlfence.DefaultTable)
	if err != nil {
		t.Fatal(err)
	}
	var unused *pgxpool.Pool
	if err := guard.WritePgx(t.Context(), unused, map[string]fence.Pass{"job": pass(7)}, func(pgx.Tx) error { return nil }); err == nil {
		t.Error("WritePgx succeeded, want an error")
	}
}
