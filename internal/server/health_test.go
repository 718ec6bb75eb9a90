package server_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestHealthReportsState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.Bounds.MaxStateBytes = 2 << 20 })
		for _, want := range []uint64{0, 1} {
			h, err := r.Cluster().Health(rig.Soon(t), &pb.HealthRequest{})
			i := slices.IndexFunc(h.GetUsage(), func(u *pb.Usage) bool { return u.GetOf() == "MiB of state" })
			if err != nil || i < 0 || h.Usage[i].GetUsed() != want || h.Usage[i].GetMost() != 2 {
				t.Fatalf("usage = %v, %v, want %d of 2 MiB of state", h.GetUsage(), err, want)
			}
			for n := range 400 {
				r.Acquire(fmt.Sprintf("%d/%0500d", want, n), time.Minute)
			}
		}
	})
}

// TestHealth checks that a server reports its disk, clock, limits and digest.
func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := virtualdisk.New(0)
		d.Set(time.Millisecond)
		r := rig.Start(t, rig.Durable(t.TempDir()), onDisk(d), func(c *server.Config) { c.Bounds.MaxLeases = 7 }).AwaitNewestLevel()
		r.Acquire("a", time.Minute)
		h, err := r.Cluster().Health(rig.Soon(t), &pb.HealthRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if d := h.GetDisk(); d.GetFreeBytes() == 0 || d.GetTotalBytes() < d.GetFreeBytes() || d.GetSyncs() == 0 || d.GetSyncMedian().AsDuration() != time.Millisecond ||
			d.GetSyncP99().AsDuration() != time.Millisecond {
			t.Errorf("disk %v", d)
		}
		if !h.GetTime().AsTime().Equal(r.Clock.Now()) || h.GetNodeId() != "n1" || len(h.GetCertificates()) != 0 {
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
		r.Acquire("b", time.Minute)
		again, err := r.Cluster().Health(rig.Soon(t), &pb.HealthRequest{DigestIndex: h.GetDigestIndex()})
		if err != nil || again.GetDigest() != h.GetDigest() || again.GetDigestIndex() != h.GetDigestIndex() {
			t.Errorf("%v, %v: the digest after an entry changes", again, err)
		}
		if last, err := r.Cluster().Health(rig.Soon(t), &pb.HealthRequest{}); err != nil || last.GetDigest() == h.GetDigest() {
			t.Errorf("%v, %v: the digest did not change", last, err)
		}

		memory := rig.Start(t)
		if h, err := memory.Cluster().Health(rig.Soon(t), &pb.HealthRequest{}); err != nil || h.GetDisk() != nil || h.GetDigest() != "" || len(h.GetUsage()) < 4 {
			t.Errorf("in memory: %v, %v", h, err)
		}
	})
}
