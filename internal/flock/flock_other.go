//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package flock

import (
	"errors"
	"io/fs"
	"os"
)

// Supported reports whether Try works on this system.
const Supported = false

func try(*os.File) (bool, error) { return false, errors.ErrUnsupported }

func unlock(*os.File) error { return nil }

func stat(fs.FileInfo) fileIDs { return fileIDs{} }
