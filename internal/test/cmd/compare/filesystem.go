package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// fileSystem is where the servers keep their data. A journal matters, because it doubles the flushes of a log that grows with each write.
type fileSystem struct {
	kind, device string
	hasJournal   bool
}

// dataFileSystem returns the file system of dataDir. Its fields are empty if /proc does not tell.
func dataFileSystem() (fs fileSystem) {
	var stat unix.Stat_t
	if err := unix.Stat(os.TempDir(), &stat); err != nil {
		return fs
	}
	number := fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(mounts)) {
		mount, source, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(mount); len(fields) > 2 && fields[2] == number {
			fs.kind, _, _ = strings.Cut(source, " ")
		}
	}
	if link, err := os.Readlink("/sys/dev/block/" + number); err == nil {
		fs.device = filepath.Base(link)
	}
	journals, _ := filepath.Glob("/proc/fs/jbd2/" + fs.device + "-*")
	fs.hasJournal = len(journals) > 0 || fs.kind == "xfs"
	return fs
}

func (fs fileSystem) String() string {
	text := fs.kind
	switch {
	case fs.kind == "":
		return "an unknown file system"
	case fs.hasJournal:
		text += " with a journal"
	case fs.kind == "ext4":
		text += " without a journal"
	}
	if strings.HasPrefix(fs.device, "loop") {
		text += " on a loop device"
	}
	return text
}
