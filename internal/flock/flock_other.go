//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package flock

import (
	"errors"
	"io/fs"
	"os"
)

func try(*os.File) (bool, error) { return false, errors.ErrUnsupported }

func stat(fs.FileInfo) fileIDs { return fileIDs{} }
