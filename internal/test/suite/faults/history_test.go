//go:build full && linux

package faults

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestHistoryMatchesOracle injects faults between random operations on a three-member cluster. After
// each fault, every member's lock history must match an independent record, except where it reports
// a gap. Only a snapshot, a full disk or a restore may cause a gap, and only for its own duration.
//
// A run without -explore injects a few faults once each. Filling a disk needs `make explore` and root.
func TestHistoryMatchesOracle(t *testing.T) {
	runSeeds(t, 1, func(t *testing.T, seed uint64) {
		h := newHistorian(t, seed)
		faults := []func(){h.killLeader, h.transfer, h.installSnapshot, h.restore}
		if explore.Long() {
			faults = append(faults, h.killLeader, h.killAny, h.killAll)
			if h.smallDisks {
				faults = append(faults, h.fillDisk, h.fillDisk)
			}
			for range 3 {
				faults = append(faults, pick(h.rng, faults...))
			}
			h.rng.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
		}
		for _, inject := range faults {
			h.operateBriefly()
			inject()
			h.operateBriefly()
			h.verify()
		}
		t.Logf("%d operations: compared %d entries, and %d were missing in gaps", len(h.operations), h.listed, h.missing)
		if h.missing == 0 || h.listed <= h.missing {
			t.Error("gaps must hide some entries, but not most")
		}
	})
}

// historian injects faults, and checks the members' histories against the driver's record.
type historian struct {
	driver
	smallDisks      bool
	excuses         map[*process.Member]*excuses
	listed, missing int
}

// excuses tracks when a member may have missed events.
type excuses struct {
	periods   gaps
	reported  gaps     // by its latest complete listing
	pending   bool     // it may have missed events since verified
	verified  int64    // when its history was last known to be on disk
	snapshots []string // those that it had at that time
}

func newHistorian(t *testing.T, seed uint64) *historian {
	g := process.NewGroup(t, nil, "--snapshot-mib", "1", "--election-timeout", "300ms")
	h := &historian{driver: driver{Group: g, rng: rand.New(rand.NewPCG(seed, 0))}, smallDisks: explore.Long() && os.Geteuid() == 0, excuses: map[*process.Member]*excuses{}}
	for _, m := range g.Members {
		if h.excuses[m] = new(excuses); h.smallDisks {
			m.DataDir = filepath.Join(smallDisk(t), m.ID)
			m.Args[slices.Index(m.Args, "--data-dir")+1] = m.DataDir
		}
	}
	g.Start()
	process.Await(t, "the newest level", func() bool {
		s, _ := g.Leader().Status()
		return machine.Level(s.GetLevel()) == machine.NewestLevel
	})
	h.operateBriefly() // a history without events moves its start instead of marking a gap
	h.verify()
	return h
}

func (h *historian) operateBriefly() { h.operate(5 + h.rng.IntN(25)) }

// snapshotsOf returns the paths of the member's complete snapshots.
func snapshotsOf(m *process.Member) []string {
	list, _ := filepath.Glob(filepath.Join(m.DataDir, "snapshots", "*[0-9]"))
	return list
}

// crash kills a member. The log cannot replay events that a recent snapshot includes.
func (h *historian) crash(m *process.Member) {
	m.Kill()
	if x := h.excuses[m]; !slices.Equal(snapshotsOf(m), x.snapshots) {
		x.pending = true
	}
	h.T.Logf("killed %s; a gap is allowed: %v", m.ID, h.excuses[m].pending)
}

func (h *historian) killLeader() { h.keepDown(h.Leader(), h.operateBriefly) }
func (h *historian) killAny()    { h.keepDown(pick(h.rng, h.Members...), h.operateBriefly) }

func (h *historian) keepDown(m *process.Member, meanwhile func()) {
	h.crash(m)
	meanwhile()
	m.Start()
}

func (h *historian) killAll() {
	for _, m := range h.Members {
		h.crash(m)
	}
	h.Start()
}

func (h *historian) transfer() {
	to := pick(h.rng, h.Others(h.Leader())...)
	h.T.Logf("transferring the leadership to %s", to.ID)
	process.Await(h.T, "a transfer", func() bool {
		_, err := pb.NewClusterServiceClient(to.Connection()).TransferLeadership(h.T.Context(), &pb.TransferLeadershipRequest{Id: to.ID})
		return err == nil
	})
}

// installSnapshot keeps a member down until the others have discarded the entries that it needs.
// It repeats until an entry is missing in a gap.
func (h *historian) installSnapshot() {
	m := pick(h.rng, h.Members...)
	for before := h.missing; h.missing == before; h.verify() {
		h.T.Logf("%s falls behind", m.ID)
		h.keepDown(m, func() {
			h.operate(30)
			h.compactLogs(h.Others(m))
			for _, other := range h.Others(m) { // a running member can still read discarded entries
				h.keepDown(other, func() {})
			}
			h.operateBriefly()
		})
		h.excuses[m].pending = true
	}
}

// compactLogs writes to the log, without touching a lock, until the members have discarded all
// earlier entries. A member keeps 1 MiB of entries, and discards the rest just after a snapshot.
func (h *historian) compactLogs(members []*process.Member) {
	h.growLog(members[0])
	for range 2 { // the second snapshot shows that the log was compacted after the first
		before := map[*process.Member][]string{}
		for _, m := range members {
			before[m] = snapshotsOf(m)
		}
		h.growLog(members[0])
		for _, m := range members {
			process.Await(h.T, "a snapshot", func() bool {
				return slices.ContainsFunc(snapshotsOf(m), func(s string) bool { return !slices.Contains(before[m], s) })
			})
		}
	}
}

// growLog writes 1.5 MiB to the log, which makes a snapshot due. It stops there, because a member
// waits before it retries a failed snapshot, and more writes could fill a small disk meanwhile.
func (h *historian) growLog(m *process.Member) {
	var bytes atomic.Int64
	filler := &pb.GrantRequest{Ttl: durationpb.New(time.Hour), Metadata: map[string]string{"filler": strings.Repeat("x", 4000)}}
	leases, locks := pb.NewLeaseServiceClient(m.Connection()), pb.NewLockServiceClient(m.Connection())
	defer startGoroutines(h.T, 8, func(ctx context.Context, _ int) {
		for ctx.Err() == nil {
			if r, err := leases.Grant(ctx, filler); err == nil {
				bytes.Add(4000)
				locks.Abandon(ctx, &pb.AbandonRequest{LeaseId: r.GetLeaseId(), EndLease: true})
			}
		}
	})()
	process.Await(h.T, "a longer log", func() bool { return bytes.Load() > 3<<19 })
}

// fillDisk fills a member's disk until its history or its log fails, and then frees the space.
func (h *historian) fillDisk() {
	m := pick(h.rng, h.Members...)
	h.excuses[m].pending = true
	free, since := fillDisk(h.T, filepath.Dir(m.DataDir)), time.Now()
	process.Await(h.T, "a failed write", func() bool {
		h.operate(3)
		historyOf(m, &pb.HistoryRequest{Name: "a"}) // makes the member write now
		s, err := m.Status()
		return m.HasExited() || err == nil && !s.GetHistory().GetRecording()
	})
	h.operateBriefly()
	h.catchUp(m)
	// The gap may end between two pages, so only a single page is consistent.
	r, err := historyOf(m, &pb.HistoryRequest{Since: timestamppb.New(since), PageSize: 1000})
	h.T.Logf("filled the disk of %s; exited: %v, gaps: %v, error: %v", m.ID, m.HasExited(), r.GetGaps(), err)
	if err == nil && r.GetNextPageToken() == "" {
		h.compare(m, r, period{since.UnixNano(), never.to})
	}
	if h.rng.IntN(3) == 0 {
		h.crash(m)
	}
	free()
	process.Await(h.T, "the member to recover", func() bool {
		if m.HasExited() { // it was killed, or its log has failed too
			m.Start()
		}
		h.operate(1)
		return h.catchUp(m)
	})
}

// restore replaces the cluster with one member's own data or an earlier backup, in that member's
// directory. In an exploration, the others then join with empty directories.
func (h *historian) restore() {
	m := pick(h.rng, h.Members...)
	command := []string{"cluster", "recover"}
	if h.rng.IntN(2) == 0 {
		backup := filepath.Join(h.T.TempDir(), "backup")
		process.Await(h.T, "a backup", func() bool {
			_, code := m.Try("cluster", "backup", backup)
			return code == 0
		})
		h.operateBriefly()
		command = []string{"cluster", "restore", backup, "--force", "--node-id", m.ID}
	}
	at := h.timed(func() {
		for _, m := range h.Members {
			m.Kill()
		}
		h.T.Logf("%s of %s", command[1], m.ID)
		m.Must(append(command, "--data-dir", m.DataDir, "--peer-address", m.Peer, "--holders-stopped")...)
	})
	holders, waiters := h.record.open("")
	for _, a := range slices.Concat(holders, waiters) {
		a.ended = at
	}
	m.Args, h.excuses[m].pending = h.Flags(m), true
	m.Start()
	if !explore.Long() {
		h.Members = []*process.Member{m}
		return
	}
	h.operateBriefly()
	for n, other := range h.Others(m) {
		if err := os.RemoveAll(other.DataDir); err != nil {
			h.T.Fatal(err)
		}
		h.excuses[other] = &excuses{pending: true}
		h.Join(other, m)
		process.Await(h.T, "a member to join", func() bool {
			if other.HasExited() { // the cluster did not reach it in time
				other.Spawn()
			}
			s, _ := m.Status()
			return len(s.GetMembers()) == n+2
		})
		h.AwaitVoters(m, n+2)
	}
}

// historyOf returns a page of the member's own history.
func historyOf(m *process.Member, req *pb.HistoryRequest) (*pb.HistoryResponse, error) {
	req.Consistency = pb.Consistency_CONSISTENCY_STALE
	return pb.NewLockServiceClient(m.Connection()).History(m.T.Context(), req)
}

// catchUp waits until a member has applied every operation, and returns false if it exits first.
func (h *historian) catchUp(m *process.Member) bool {
	var revision uint64
	h.call(func(conn *grpc.ClientConn) error {
		r, err := pb.NewLockServiceClient(conn).Get(h.T.Context(), &pb.GetRequest{Name: "a"})
		revision = r.GetRevision()
		return err
	})
	process.Await(h.T, m.ID+" to catch up", func() bool {
		r, _ := pb.NewLockServiceClient(m.Connection()).Get(h.T.Context(), &pb.GetRequest{Name: "a", Consistency: pb.Consistency_CONSISTENCY_STALE})
		return r != nil && r.GetRevision() >= revision || m.HasExited()
	})
	return !m.HasExited()
}

// readHistory joins all pages of a query, once the member is recording and up to date.
func (h *historian) readHistory(m *process.Member, req *pb.HistoryRequest) (all *pb.HistoryResponse, err error) {
	process.Await(h.T, "the history of "+m.ID, func() bool {
		var page *pb.HistoryResponse
		page, err = historyOf(m, req)
		if list := gapsOf(page); err != nil || list[len(list)-1].to == never.to {
			all, req.PageToken = nil, ""
			return err != nil && status.Code(err) != codes.Unavailable && status.Code(err) != codes.FailedPrecondition
		}
		page.Entries = append(all.GetEntries(), page.Entries...)
		all, req.PageToken = page, page.GetNextPageToken()
		return req.PageToken == ""
	})
	return all, err
}

// verify checks every member's whole history, and its answers for a few instants.
func (h *historian) verify() {
	for _, m := range h.Members {
		x, snapshots := h.excuses[m], snapshotsOf(m)
		if !h.catchUp(m) {
			h.T.Fatalf("%s has exited", m.ID)
		}
		all, err := h.readHistory(m, &pb.HistoryRequest{PageSize: int32(5 + len(h.record)/4)})
		if err != nil {
			h.T.Fatalf("%s: %v", m.ID, err)
		}
		x.reported = gapsOf(all)
		h.compare(m, all, period{0, never.to})
		now := time.Now().UnixNano()
		if x.pending {
			x.periods = append(x.periods, period{x.verified, now})
		}
		x.pending, x.verified, x.snapshots = false, now, snapshots
		h.checkGaps(m)
		for range min(len(h.operations), 8) {
			h.checkInstant(m, pick(h.rng, h.operations...).to, nanos(all.GetSince()))
		}
	}
}

func (h *historian) compare(m *process.Member, r *pb.HistoryResponse, asked period) {
	listed, missing, err := h.record.compare(r, asked, h.excuses[m].reported)
	if err != nil || r.GetNodeId() != m.ID {
		h.T.Fatalf("the history of %s for %v, from %s: %v", m.ID, asked, r.GetNodeId(), err)
	}
	h.listed, h.missing = h.listed+listed, h.missing+missing
}

// checkGaps checks that each gap has an excuse, and includes no operation without one.
func (h *historian) checkGaps(m *process.Member) {
	allowed := h.excuses[m].periods
	for i, gap := range h.excuses[m].reported {
		unexcused := func(p period) bool { return gap.from < p.from && p.to < gap.to && !allowed.cover(p, p) }
		if i > 0 && !allowed.cover(gap, gap) || slices.ContainsFunc(h.operations, unexcused) {
			h.T.Fatalf("%s reports the gap %v, but may have missed events only in %v", m.ID, gap, allowed)
		}
	}
}

// checkInstant checks the holders and waiters at an instant between two operations.
func (h *historian) checkInstant(m *process.Member, end, since int64) {
	at := end + 1
	r, err := h.readHistory(m, &pb.HistoryRequest{At: timestamppb.New(time.Unix(0, at))})
	switch {
	case at < since && status.Code(err) == codes.OutOfRange:
	case at < since || err != nil:
		h.T.Fatalf("%s, whose history starts at %d, answered for %d: %v", m.ID, since, at, err)
	default:
		h.compare(m, r, period{at, at})
	}
}
