// Package capacity sets a server's default limits, and reports how much of each is in use. It enforces none of them.
//
// Package clienttest shares it with the real server, so users inherit its dependencies.
package capacity

import (
	"os"
	"slices"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport"
)

// Defaults for the fields of transport.Config.
const (
	DefaultMaxCalls        = 100_000
	DefaultMaxMessageBytes = 1 << 20
)

// Limit is a limit and its current usage. Most is 0 if there is no limit.
type Limit struct {
	Of         string
	Used, Most int
}

// Usage returns the current usage of the resources that every server limits.
func Usage(manager *lease.Manager, load transport.Load, maxConnections, maxCalls int) []Limit {
	st, b := manager.Status(), manager.Bounds()
	list := []Limit{
		{Of: "leases", Used: st.Leases, Most: b.MaxLeases}, {Of: "locks", Used: st.Locks, Most: b.MaxLocks},
		{Of: "waiters", Used: st.Waiters, Most: b.MaxWaiters}, {Of: "commands", Used: manager.Pending(), Most: b.MaxPending},
		{Of: "connections", Used: load.Connections, Most: maxConnections}, {Of: "calls", Used: load.Calls, Most: maxCalls},
	}
	if b.MaxStateBytes > 0 {
		list = append(list, Limit{Of: "MiB of state", Used: int((manager.StateBytes() + 1<<19) >> 20), Most: int(b.MaxStateBytes >> 20)})
	}
	return list
}

// Report adds used and the open files to a health report. Near a limit, it also adds the server's largest consumers.
func Report(out *pb.HealthResponse, used []Limit, server *transport.Server) {
	if open, err := os.ReadDir("/proc/self/fd"); err == nil { // available on Linux
		used = append(slices.Clip(used), Limit{Of: "files", Used: len(open), Most: OpenFileLimit()})
	}
	for _, u := range used {
		out.Usage = append(out.Usage, &pb.Usage{Of: u.Of, Used: uint64(u.Used), Most: uint64(u.Most)})
	}
	if slices.ContainsFunc(used, isNearLimit) {
		out.Consumers = server.Consumers()
	}
}

// isNearLimit has the threshold from which doctor reports a limit.
func isNearLimit(l Limit) bool { return l.Most > 0 && float64(l.Used) >= 0.75*float64(l.Most) }
