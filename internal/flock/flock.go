// Package flock locks open files, and reports a file's owner, file system and mounts.
// A lock ends with its process at the latest.
package flock

import "os"

// Try locks f, unless another open file holds the lock. Closing f unlocks it,
// and so does the end of the process. Where files cannot be locked like this,
// the error is errors.ErrUnsupported.
func Try(f *os.File) (bool, error) { return try(f) }
