//go:build !unix

package main

import (
	"os"
	"syscall"
)

// private is for systems whose files belong to their maker.
func private() {}

// These never come.
const (
	windowChanged = syscall.Signal(0xfe)
	continued     = syscall.Signal(0xff)
)

func signalByName(string) (syscall.Signal, bool) { return 0, false }

func terminalWidth(*os.File) int { return 0 }

func endWithReader(*os.File) {}
