//go:build !unix

package main

import "os"

func terminalWidth(*os.File) int { return 0 }

func exitWhenReaderCloses(*os.File) {}
