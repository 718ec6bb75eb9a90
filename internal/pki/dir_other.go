//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package pki

import "os"

func flock(*os.File) error { return nil }
