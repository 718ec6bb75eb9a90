package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/output"
)

// Thresholds for a member's latest sync time.
const (
	slowLatestSync = 40 * time.Millisecond
	// An election takes about five syncs, so above this a holder with a TTL of 10 s may not
	// survive a failover.
	riskySync = 800 * time.Millisecond
	// The sync time includes a sync in progress, so a long one may never complete.
	maybeHungSync = 2 * time.Second
)

func hasSlowDisk(m client.Member) bool { return m.SyncTime >= slowLatestSync }

// SyncTime formats a member's sync time. It returns "" if that is unknown.
func SyncTime(m client.Member) string {
	if m.SyncTime == 0 {
		return ""
	}
	return output.Latency(m.SyncTime, 2)
}

// SlowDisks names the members whose disks are slow or hung, with their sync times. It returns ""
// if there are none.
func SlowDisks(members []client.Member) string {
	var list []string
	state := "slow"
	for _, m := range members {
		if hasSlowDisk(m) {
			list = append(list, m.ID+" "+SyncTime(m))
		}
		if m.SyncTime >= maybeHungSync {
			state = "slow or hung"
		}
	}
	if len(list) == 0 {
		return ""
	}
	return fmt.Sprintf("%s disks: %s per sync", state, strings.Join(list, ", "))
}

// measureDisks reads the sync times again, because the first probes may have seen only the start of
// a sync. If one is slow, it reads them once more after a second. By then a single slow sync on a
// healthy disk has passed, and a sync in progress has shown whether it exceeds riskySync.
func (x *examiner) measureDisks(ctx context.Context, r *Report) {
	if !slices.ContainsFunc(r.Members, func(m client.Member) bool { return m.SyncTime > 0 }) {
		return
	}
	c, err := x.cfg.Client(r.bestInformed().Address)
	if err != nil {
		return
	}
	defer c.Close()
	r.readSyncTimes(ctx, c)
	if !slices.ContainsFunc(r.Members, hasSlowDisk) {
		return
	}
	select {
	case <-time.After(time.Second):
		r.readSyncTimes(ctx, c)
	case <-ctx.Done():
	}
}

// readSyncTimes updates the members' sync times. A member that does not respond keeps its earlier one.
func (r *Report) readSyncTimes(ctx context.Context, c *client.Client) {
	status, err := c.Admin().Status(ctx)
	if err != nil {
		return
	}
	for _, latest := range status.Members {
		for i, m := range r.Members {
			if m.ID == latest.ID && latest.SyncTime > 0 {
				r.Members[i].SyncTime = latest.SyncTime
			}
		}
	}
}

const fasterDiskAdvice = "look for competing writes or a throttled volume, or move the data directory to a faster or dedicated disk"

// checkSyncTimes reports slow disks. It relies on the member list, so it needs neither a leader,
// nor the admin verb, nor a connection to each member.
func (r *Report) checkSyncTimes(servers map[string]*Server) {
	var others []string
	result := Hint
	for _, m := range r.Members {
		if !hasSlowDisk(m) {
			if m.SyncTime > 0 {
				others = append(others, m.ID+" "+SyncTime(m))
			}
			continue
		}
		if m.Role == "voter" && m.SyncTime > riskySync {
			result = Wrong
		}
		if s := servers[m.ID]; s == nil || !s.diskFailed() { // otherwise it has a disk finding
			r.add(Hint, m.ID, "fsync", fasterDiskAdvice, "its disk is slow: a sync takes %s", SyncTime(m))
		}
	}
	says := SlowDisks(r.Members)
	if says == "" {
		return
	}
	if len(others) > 0 {
		says += "; other disks: " + strings.Join(others, ", ")
	}
	r.add(result, Cluster, "fsync", r.slowDisksAdvice(result), "%s", says)
}

func (r *Report) slowDisksAdvice(result Result) string {
	if r.voters() == 1 {
		return "fix the slow disks; grants wait for the voter's disk, but leases are still renewed"
	}
	do := "fix the slow disks; grants wait for a majority of disks, but a leader keeps renewing leases, " +
		"and hands over by itself if its disk is much slower than those of most other members"
	if result == Wrong {
		do += ". Avoid restarting the leader: an election takes about five syncs, so holders with a TTL of 10s may lose their locks"
	}
	return do
}
