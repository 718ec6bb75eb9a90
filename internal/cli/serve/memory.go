package serve

import (
	"cmp"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
)

// noLimit is also the Go runtime's memory limit without GOMEMLIMIT.
const noLimit int64 = math.MaxInt64

// limitMemory derives the limits of the garbage collector and of the state from the memory that
// the process may use.
func (f *serveFlags) limitMemory() {
	system, configured := systemMemory(os.DirFS("/")), debug.SetMemoryLimit(-1)
	if os.Getenv("GOMEMLIMIT") != "off" {
		debug.SetMemoryLimit(collectorLimit(system, configured))
	}
	f.Bounds.MaxStateBytes = cmp.Or(f.maxStateMiB<<20, stateLimit(min(system, configured), f.PeerAddress != ""))
}

// collectorLimit returns the limit for the garbage collector. It keeps a GOMEMLIMIT that is below
// the system's limit. Otherwise it leaves a margin for what the Go runtime does not count: the
// program's code, socket buffers and file pages.
func collectorLimit(system, configured int64) int64 {
	if configured < system || system == noLimit {
		return configured
	}
	return system / 100 * 85
}

// stateLimit returns how much of a server's memory its state may use, in whole MiB, or 0 for no
// limit. The rest is for connections, buffers and garbage. A member gets less, because it holds
// two states while it installs a snapshot.
func stateLimit(memory int64, isMember bool) int64 {
	if memory == noLimit {
		return 0
	}
	usableMiB := (memory - min(96<<20, memory/2)) >> 20
	limit := usableMiB * 3 / 5
	if isMember {
		limit = usableMiB * 2 / 5
	}
	return max(limit, 1) << 20
}

// systemMemory returns the lowest limit of the machine, the process's cgroup and that cgroup's
// ancestors. It returns noLimit on systems that lack Linux's files.
func systemMemory(root fs.FS) int64 {
	limit := noLimit
	if kib := readNumber(root, "proc/meminfo", "MemTotal:"); kib != noLimit {
		limit = kib << 10
	}
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		switch {
		case controllers == "": // version 2
			limit = min(limit, cgroupMemory(root, "sys/fs/cgroup", group, "memory.max", ""),
				cgroupMemory(root, "sys/fs/cgroup", group, "memory.high", "")) // above it, the kernel all but stops the process
		case slices.Contains(strings.Split(controllers, ","), "memory"):
			limit = min(limit, cgroupMemory(root, "sys/fs/cgroup/memory", group, "memory.limit_in_bytes", ""),
				cgroupMemory(root, "sys/fs/cgroup/memory", group, "memory.stat", "hierarchical_memory_limit ")) // covers ancestors outside a container
		}
	}
	return limit
}

// cgroupMemory returns the lowest number in a file of a cgroup and its ancestors. In a container,
// the group's directory may be missing, because the group itself is mounted.
func cgroupMemory(root fs.FS, mount, group, file, label string) int64 {
	limit := noLimit
	for dir := path.Join("/", group); ; dir = path.Dir(dir) {
		limit = min(limit, readNumber(root, path.Join(mount, dir, file), label))
		if dir == "/" {
			return limit
		}
	}
}

// readNumber returns the positive number after label at the start of a line, or noLimit.
func readNumber(root fs.FS, file, label string) int64 {
	text, _ := fs.ReadFile(root, file)
	for line := range strings.Lines(string(text)) {
		rest, hasLabel := strings.CutPrefix(line, label)
		number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
		if n, err := strconv.ParseInt(number, 10, 64); hasLabel && err == nil && n > 0 {
			return n
		}
	}
	return noLimit
}
