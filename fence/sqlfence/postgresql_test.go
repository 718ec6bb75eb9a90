package sqlfence_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

const staleText = `ERROR: token 1 is stale: the floor is 2 for lock "billing"`

// stateError is like the errors of pgx and lib/pq.
type stateError string

func (stateError) Error() string      { return staleText }
func (e stateError) SQLState() string { return string(e) }

// fieldsError is like the errors of Bun's driver.
type fieldsError map[byte]string

func (fieldsError) Error() string           { return staleText }
func (e fieldsError) Field(key byte) string { return e[key] }

func TestErrorFromReadsEveryDriver(t *testing.T) {
	for state, isStale := range map[string]bool{"DL001": true, "23505": false} {
		for _, driver := range []error{stateError(state), fieldsError{'C': state}} {
			err := sqlfence.ErrorFrom(fmt.Errorf("insert: %w", driver))
			if got := errors.As(err, new(*fence.StaleError)); got != isStale {
				t.Errorf("%T with SQLSTATE %s is stale: %t, want %t", driver, state, got, isStale)
			}
		}
	}
}
