package serve

import (
	"runtime/debug"
	"testing"
	"testing/fstest"

	"github.com/spf13/pflag"
)

func TestSystemMemory(t *testing.T) {
	const v1, v2, groups = "sys/fs/cgroup/memory/", "sys/fs/cgroup/", "proc/self/cgroup"
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no cgroup":         {nil, 8192},
		"v2":                {map[string]string{groups: "0::/a/b\n", v2 + "a/b/memory.max": "500\n", v2 + "a/memory.max": "600\n"}, 500},
		"v2, parent":        {map[string]string{groups: "0::/a/b\n", v2 + "a/b/memory.max": "max\n", v2 + "a/memory.max": "600\n"}, 600},
		"v2, MemoryHigh":    {map[string]string{groups: "0::/a\n", v2 + "a/memory.max": "600\n", v2 + "a/memory.high": "500\n"}, 500},
		"v2, container":     {map[string]string{groups: "0::/\n", v2 + "memory.max": "500\n"}, 500},
		"v2, another group": {map[string]string{groups: "0::/a\n", v2 + "b/memory.max": "500\n"}, 8192},
		"v1":                {map[string]string{groups: "5:cpu:/b\n4:memory:/a\n0::/\n", v1 + "a/memory.limit_in_bytes": "500\n"}, 500},
		"v1, container":     {map[string]string{groups: "4:cpu,memory:/docker/1\n", v1 + "memory.limit_in_bytes": "500\n"}, 500},
		"v1, hidden parent": {map[string]string{groups: "4:memory:/\n", v1 + "memory.stat": "rss 1\nhierarchical_memory_limit 500\n"}, 500},
		"v1, no limit":      {map[string]string{groups: "4:memory:/\n", v1 + "memory.limit_in_bytes": "9223372036854771712\n"}, 8192},
		"damaged":           {map[string]string{groups: "0::/../..\n\n", v2 + "memory.max": "-1\n"}, 8192},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:       8 kB\nMemFree:        1 kB\n")}}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := systemMemory(root); got != c.want {
			t.Errorf("%s: limit = %d, want %d", name, got, c.want)
		}
	}
	if got := systemMemory(fstest.MapFS{}); got != noLimit {
		t.Errorf("limit without Linux's files = %d, want none", got)
	}
}

func TestCollectorLimit(t *testing.T) {
	for _, c := range []struct{ system, configured, want int64 }{
		{1000, noLimit, 850}, {1000, 2000, 850}, {1000, 1000, 850}, {1000, 950, 950}, {noLimit, 500, 500}, {noLimit, noLimit, noLimit},
	} {
		if got := collectorLimit(c.system, c.configured); got != c.want {
			t.Errorf("collectorLimit(%d, %d) = %d, want %d", c.system, c.configured, got, c.want)
		}
	}
}

// TestStateLimit checks the figures of the manual.
func TestStateLimit(t *testing.T) {
	for _, c := range []struct{ memory, member, standalone int64 }{
		{1, 1 << 20, 1 << 20}, {64 << 20, 12 << 20, 19 << 20}, {512 << 20, 166 << 20, 249 << 20}, {1536 << 20, 576 << 20, 864 << 20}, {noLimit, 0, 0},
	} {
		if member, standalone := stateLimit(c.memory, true), stateLimit(c.memory, false); member != c.member || standalone != c.standalone {
			t.Errorf("limits for %d bytes = %d and %d, want %d and %d", c.memory, member, standalone, c.member, c.standalone)
		}
	}
}

func TestLimitMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20)) // as GOMEMLIMIT does
	for _, c := range []struct {
		args []string
		want int64
	}{{nil, 96}, {[]string{"--peer-address", "localhost:1"}, 64}, {[]string{"--max-state-mib", "900"}, 900}} {
		f, flags := &serveFlags{}, pflag.NewFlagSet("", pflag.ContinueOnError)
		f.add(flags)
		if err := flags.Parse(c.args); err != nil {
			t.Fatal(err)
		}
		f.limitMemory()
		if got := f.Bounds.MaxStateBytes >> 20; got != c.want {
			t.Errorf("%q: limit = %d MiB, want %d", c.args, got, c.want)
		}
	}
}
