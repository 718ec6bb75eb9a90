package server

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestHealth checks that a server reports its disk, clock, limits and digest.
func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowDisk{}
		d.delay.Store(int64(time.Millisecond))
		r := start(t, durable(t.TempDir()), d.config, func(c *Config) { c.Bounds.MaxLeases = 7 }).awaitNewestLevel()
		r.acquire("a", time.Minute)
		h, err := r.cluster().Health(soon(t), &pb.HealthRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if d := h.GetDisk(); d.GetFreeBytes() == 0 || d.GetTotalBytes() < d.GetFreeBytes() || d.GetSyncs() == 0 || d.GetSyncMedian().AsDuration() != time.Millisecond ||
			d.GetSyncP99().AsDuration() != time.Millisecond {
			t.Errorf("disk %v", d)
		}
		if !h.GetTime().AsTime().Equal(r.clock.Now()) || h.GetNodeId() != "n1" || len(h.GetCertificates()) != 0 {
			t.Errorf("%v", h)
		}
		used := map[string]uint64{}
		for _, u := range h.GetUsage() {
			if used[u.GetOf()] = u.GetUsed(); u.GetMost() == 0 || u.GetOf() == "leases" && u.GetMost() != 7 {
				t.Errorf("%v", u)
			}
		}
		if used["leases"] != 1 || used["locks"] != 1 || used["waiters"] != 0 || used["connections"] != 1 {
			t.Errorf("%v", used)
		}
		if len(h.GetDigest()) != 16 || h.GetDigestBegun() == 0 {
			t.Errorf("digest %q from %d", h.GetDigest(), h.GetDigestBegun())
		}
		r.acquire("b", time.Minute)
		again, err := r.cluster().Health(soon(t), &pb.HealthRequest{DigestIndex: h.GetDigestIndex()})
		if err != nil || again.GetDigest() != h.GetDigest() || again.GetDigestIndex() != h.GetDigestIndex() {
			t.Errorf("%v, %v: the digest after an entry changes", again, err)
		}
		if last, err := r.cluster().Health(soon(t), &pb.HealthRequest{}); err != nil || last.GetDigest() == h.GetDigest() {
			t.Errorf("%v, %v: the digest did not change", last, err)
		}

		memory := start(t)
		if h, err := memory.cluster().Health(soon(t), &pb.HealthRequest{}); err != nil || h.GetDisk() != nil || h.GetDigest() != "" || len(h.GetUsage()) < 4 {
			t.Errorf("in memory: %v, %v", h, err)
		}
	})
}

// TestRecentDurations checks that only the most recent values are kept.
func TestRecentDurations(t *testing.T) {
	l := &recentDurations{}
	if got := l.sorted(); len(got) != 0 {
		t.Errorf("%v", got)
	}
	for i := range 1500 {
		l.add(time.Duration(1500 - i))
	}
	got := l.sorted()
	if len(got) != 1024 || got[0] != 1 || got[1023] != 1024 || !slices.IsSorted(got) {
		t.Errorf("%d from %d to %d", len(got), got[0], got[len(got)-1])
	}
}
