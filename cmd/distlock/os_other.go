//go:build !unix

package main

import (
	"os"
	"syscall"
)

// private is for systems whose files belong to their maker.
func private() {}

func signalByName(string) (syscall.Signal, bool) { return 0, false }

func terminalWidth(*os.File) int { return 0 }

func endWithReader(*os.File) {}
