package client

import (
	"slices"
	"testing"
)

// TestUnwrapHasNoNilElement checks a rule of package errors.
func TestUnwrapHasNoNilElement(t *testing.T) {
	err := &unavailableError{err: &Error{Message: "connection refused"}}
	if wrapped := err.Unwrap(); len(wrapped) != 1 || slices.Contains(wrapped, nil) {
		t.Errorf("Unwrap = %v, want only the endpoint's error", wrapped)
	}
}
