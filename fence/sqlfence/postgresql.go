package sqlfence

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/distlock/distlock/fence"
)

var (
	//go:embed postgresql_functions.sql
	postgresqlFunctions string
	//go:embed postgresql_guard.sql
	postgresqlGuard string
	//go:embed postgresql_signature.sql
	postgresqlSignature string // of the function that postgresqlGuard calls
)

// ErrNoPass reports a write to a protected table by a transaction that has no pass for the table's lock.
var ErrNoPass = errors.New("no pass for a protected table")

// Functions returns the statement that installs distlock's functions in PostgreSQL 14 or later, along with the
// guard's table and in the same schema. It is what 'distlock fence sql' prints. Run it in a migration.
func (g *Guard) Functions() (string, error) {
	switch {
	case g.dialect != PostgreSQL:
		return "", errors.New("sqlfence: the functions exist only for PostgreSQL")
	case strings.ContainsAny(g.table, "'$%\\\r\n"): // the statement has the name in strings, formats and function bodies
		return "", fmt.Errorf("sqlfence: the functions cannot use %q; choose names without ', $, %%, \\ and line breaks", g.table)
	}
	return g.expand(postgresqlFunctions), nil
}

// staleMessage matches the message of SQLSTATE DL001, which ends with the lock's name in JSON.
var staleMessage = regexp.MustCompile(`token (\d+) is stale: the floor is (\d+) for lock ("(?:[^"\\]|\\.)*")`)

// ErrorFrom converts an error from distlock_admit or from a protected table. The result wraps err, and also a
// *fence.StaleError, fence.ErrInvalidPass or ErrNoPass. Other errors, and nil, are returned unchanged.
func ErrorFrom(err error) error {
	switch sqlState(err) {
	case "DL001":
		m := staleMessage.FindStringSubmatch(err.Error())
		if m == nil {
			return err
		}
		var stale fence.StaleError
		if json.Unmarshal(fmt.Appendf(nil, `{"Token":%s,"Stored":%s,"Resource":%s}`, m[1], m[2], m[3]), &stale) != nil {
			return err
		}
		return &convertedError{err, &stale}
	case "DL002":
		return &convertedError{err, fence.ErrInvalidPass}
	case "DL003":
		return &convertedError{err, ErrNoPass}
	}
	return err
}

// convertedError is a driver's error that also matches one of the guards' errors.
type convertedError struct{ driver, guard error }

func (e *convertedError) Error() string   { return e.driver.Error() }
func (e *convertedError) Unwrap() []error { return []error{e.driver, e.guard} }

// sqlState returns the SQLSTATE of a PostgreSQL driver's error, or "".
func sqlState(err error) string {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState()
	}
	var fields interface{ Field(byte) string } // Bun's driver
	if errors.As(err, &fields) {
		return fields.Field('C')
	}
	return ""
}

// undefinedFunction is the SQLSTATE of a call to the functions after they were dropped.
const undefinedFunction = "42883"

// raiseInPostgreSQL implements raise. Until the guard has seen the functions, it runs a statement that does not
// need them. That statement changes no floor if they are installed.
func (a *Admission) raiseInPostgreSQL(ctx context.Context, entries []entry) ([]fence.Token, error) {
	// Lists are sent as space-separated strings, so the driver needs no array support.
	list := func(text func(entry) string) string {
		texts := make([]string, len(entries))
		for i, e := range entries {
			texts[i] = text(e)
		}
		return strings.Join(texts, " ")
	}
	names := list(func(e entry) string { return fmt.Sprintf("\\x%x", e.resource) })
	floors := list(func(e entry) string { return e.pass.Floor.String() })
	g, number := a.guard, strconv.FormatInt(a.number, 10)
	var stored, admissions sql.NullString
	if !g.hasFunctions.Load() {
		ids := list(func(e entry) string { return fmt.Sprintf("\\x%x", e.id) })
		if err := scanRow(ctx, a.tx, g.expand(postgresqlAdmit), []any{g.expand(postgresqlSignature), ids, names, floors, number}, &stored, &admissions); err != nil {
			return nil, err
		}
		if stored.String != "installed" {
			return g.parseFloors(stored.String, len(entries))
		}
	}
	tokens := list(func(e entry) string { return e.pass.Token.String() })
	err := scanRow(ctx, a.tx, g.expand(postgresqlGuard), []any{names, tokens, floors, number}, &stored)
	g.hasFunctions.Store(sqlState(err) != undefinedFunction)
	if err != nil {
		return nil, err
	}
	return g.parseFloors(stored.String, len(entries))
}

func (g *Guard) parseFloors(list string, want int) ([]fence.Token, error) {
	texts := strings.Fields(list)
	if len(texts) != want {
		return nil, fmt.Errorf("%s stored only %d of %d floors; drop any trigger or rule that interferes with it", g.table, len(texts), want)
	}
	floors := make([]fence.Token, want)
	for i, text := range texts {
		floor, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return nil, err
		}
		floors[i] = fence.Token(floor)
	}
	return floors, nil
}
