//go:build !unix

package output

import "os"

func TerminalWidth(*os.File) int { return 0 }

func exitWhenReaderCloses(*os.File) {}
