//go:build !unix

package main

import (
	"os"
	"syscall"
)

// restrictUmask is for systems whose files belong to their maker.
func restrictUmask() {}

func signalByName(string) (syscall.Signal, bool) { return 0, false }

func terminalWidth(*os.File) int { return 0 }

func exitWhenUnread(*os.File) {}
