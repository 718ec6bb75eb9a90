//go:build !unix

package output

import "os"

func TerminalWidth(*os.File) int { return 0 }

func terminalHeight(*os.File) int { return 0 }

func jobState(*os.File) (isControlling, isForeground bool) { return false, false }

func exitWhenReaderCloses(*os.File) {}
