//go:build !unix

package main

import (
	"os"
	"syscall"
)

// restrictUmask does nothing on systems without a umask.
func restrictUmask() {}

func signalByName(string) (syscall.Signal, bool) { return 0, false }

func terminalWidth(*os.File) int { return 0 }

func exitWhenReaderCloses(*os.File) {}
