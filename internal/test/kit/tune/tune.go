// Package tune makes tests faster by giving them more memory.
package tune

import (
	"flag"
	"os"
	"runtime/debug"
)

// UseMemory collects garbage less often, and keeps temporary files in memory if enough is free.
// GOGC and TMPDIR override it. Call it from TestMain, unless a test runs a temporary file as a
// program, which a memory file system may forbid. It does nothing for benchmarks, because it
// would change their results.
func UseMemory() {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() != "" {
		return
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if os.Getenv("TMPDIR") == "" {
		os.Setenv("TMPDIR", MemoryDir())
	}
}
