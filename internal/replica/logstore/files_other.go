//go:build !linux

package logstore

import "os"

// syncData flushes a file to disk.
func syncData(f *os.File) error { return f.Sync() }

// dropCache is implemented only on Linux.
func dropCache(string) error { return nil }
