package sqlfence_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

type failedRow struct{ err error }

func (r failedRow) Scan(...any) error { return r.err }

// causes maps a context's cause to whether a canceled call's error matches it.
var causes = map[error]bool{
	errors.New("the lock was lost"): true,
	sql.ErrNoRows:                   false,
	sqlfence.ErrAdmissionLost:       false,
	&fence.StaleError{}:             false,
	stateError("40001"):             false,
	errors.New("Error 1213 (40001): Deadlock found when trying to get lock"): false,
}

// TestCauseIsNotAResult cancels a statement whose driver returns the context's cause.
func TestCauseIsNotAResult(t *testing.T) {
	pass := fence.Pass{Token: 5, Floor: 5}
	g, err := sqlfence.New(nil, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	for what, call := range map[string]func(context.Context, sqlfence.RowFunc) error{
		"Admit": func(ctx context.Context, q sqlfence.RowFunc) error {
			_, err := g.Admit(ctx, q, "r", pass)
			return err
		},
		"Update": func(ctx context.Context, q sqlfence.RowFunc) error {
			return sqlfence.Column{Dialect: sqlfence.PostgreSQL, Table: "t", Key: "id"}.Update(ctx, q, "r", pass, 1, "a = 1")
		},
		"ExecContext": func(ctx context.Context, q sqlfence.RowFunc) error {
			_, err := q.ExecContext(ctx, "DELETE FROM t")
			return err
		},
	} {
		for cause, matches := range causes {
			ctx, cancel := context.WithCancelCause(t.Context())
			err := call(ctx, func(ctx context.Context, _ string, _ ...any) sqlfence.Row {
				cancel(cause)
				return failedRow{context.Cause(ctx)}
			})
			if !errors.Is(err, context.Canceled) || errors.Is(err, cause) != matches {
				t.Errorf("%s = %v with the cause %q; want context.Canceled, and matching the cause: %v", what, err, cause, matches)
			}
		}
	}
}

// TestDoneContextRunsNoStatement uses a driver that ignores its context.
func TestDoneContextRunsNoStatement(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	q := sqlfence.RowFunc(func(_ context.Context, query string, _ ...any) sqlfence.Row {
		t.Errorf("ran %q", query)
		return failedRow{}
	})
	g, err := sqlfence.New(nil, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	pass := fence.Pass{Token: 5, Floor: 5}
	_, admitted := g.Admit(ctx, q, "r", pass)
	raised := sqlfence.Column{Dialect: sqlfence.PostgreSQL, Table: "t", Key: "id"}.Raise(ctx, q, "r", pass, 1)
	if !errors.Is(admitted, context.Canceled) || !errors.Is(raised, context.Canceled) {
		t.Errorf("Admit = %v and Raise = %v, want context.Canceled", admitted, raised)
	}
}

// admitting returns a guard whose database admits token 5.
func admitting(t *testing.T, commit func() error) *sqlfence.Guard {
	db := sql.OpenDB(&scripted{
		exec:   func([]driver.Value) {},
		query:  func(string) []driver.Value { return []driver.Value{int64(5), int64(1)} },
		commit: commit,
	})
	t.Cleanup(func() { db.Close() })
	g, err := sqlfence.New(db, sqlfence.MySQL, "")
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestCancelDuringCommit(t *testing.T) {
	for cause, matches := range causes {
		ctx, cancel := context.WithCancelCause(t.Context())
		g := admitting(t, func() error { cancel(cause); return cause })
		if err := g.Raise(ctx, "r", fence.Pass{Token: 5, Floor: 5}); !errors.Is(err, context.Canceled) || errors.Is(err, cause) != matches {
			t.Errorf("Raise = %v with the cause %q; want context.Canceled, and matching the cause: %v", err, cause, matches)
		}
	}
}

// TestWriteDoesNotConvertTheCause checks that another transaction's error does not become this write's rejection.
func TestWriteDoesNotConvertTheCause(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cause := stateError("DL002")
	err := admitting(t, nil).Write(ctx, "r", fence.Pass{Token: 5, Floor: 5}, func(*sql.Tx) error {
		cancel(cause)
		return context.Cause(ctx)
	})
	if err != cause {
		t.Errorf("Write = %#v, want the function's error unchanged", err)
	}
}
