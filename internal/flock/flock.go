// Package flock provides advisory file locks, and reports a file's owner, file system and mounts.
// A lock never outlives its process.
package flock

import (
	"errors"
	"os"
)

// Try locks f without blocking. It returns false if another open file holds the lock. The lock is
// released when f is closed or the process exits. On systems without flock(2), Try returns
// errors.ErrUnsupported.
func Try(f *os.File) (bool, error) { return try(f) }

// Release unlocks and closes f. Closing alone would leave the lock with any child process that is
// just starting, because that has a copy of the descriptor until it executes its program.
func Release(f *os.File) error { return errors.Join(unlock(f), f.Close()) }
