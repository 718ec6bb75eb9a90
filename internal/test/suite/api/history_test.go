package api

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

const stale = pb.Consistency_CONSISTENCY_STALE

var consistencies = []pb.Consistency{pb.Consistency_CONSISTENCY_LINEARIZABLE, stale}

// historyPages returns all pages of a query, and their entries. Each page comes from the next of
// the servers in turn.
func historyPages(ctx context.Context, req *pb.HistoryRequest, servers ...*rig.Server) (pages []*pb.HistoryResponse, entries []*pb.HistoryEntry) {
	servers[0].T.Helper()
	for req = proto.CloneOf(req); len(pages) == 0 || req.PageToken != ""; {
		page, err := servers[len(pages)%len(servers)].Locks().History(ctx, req)
		if err != nil {
			servers[0].T.Fatalf("history {%v}: %v", req, err)
		}
		pages, entries, req.PageToken = append(pages, page), append(entries, page.GetEntries()...), page.GetNextPageToken()
	}
	return pages, entries
}

// summary lists the lock and token of each entry.
func summary(entries []*pb.HistoryEntry) string {
	var list []string
	for _, e := range entries {
		list = append(list, fmt.Sprint(e.GetName(), ":", e.GetToken()))
	}
	return strings.Join(list, " ")
}

func cycle(r *rig.Server, names ...string) {
	r.T.Helper()
	if err := acquireAndRelease(r, rig.Soon(r.T), names...); err != nil {
		r.T.Fatal(err)
	}
}

func TestHistoryMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithHistory, rig.WithMetrics)
		cycle(r, "a")
		historyPages(rig.Soon(t), &pb.HistoryRequest{}, r)
		status := r.Status().GetHistory()
		text, _ := r.Scrape("/metrics")
		for _, want := range []string{
			fmt.Sprint("bytes ", status.GetBytes()), "gaps 0", "recording 1",
			fmt.Sprint("start_timestamp_seconds ", float64(status.GetSince().AsTime().UnixNano())/1e9),
		} {
			if !strings.Contains(text, "\ndistlock_history_"+want+"\n") {
				t.Errorf("the metrics lack distlock_history_%s", want)
			}
		}
	})
}

func TestHistoryRejectsInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithHistory)
		now, later, invalid := timestamppb.New(r.Clock.Now()), timestamppb.New(r.Clock.Now().Add(1)), &timestamppb.Timestamp{Nanos: -1}
		for req, field := range map[*pb.HistoryRequest]string{
			{Name: "a", Prefix: "a"}:   "prefix",
			{Since: later, Until: now}: "since",
			{At: now, Since: now}:      "at",
			{At: now, Until: now}:      "at",
			{Since: invalid}:           "since",
			{Until: invalid}:           "until",
			{At: invalid}:              "at",
			{PageSize: -1}:             "page_size",
			{PageSize: 1001}:           "page_size",
			{PageToken: "%"}:           "page_token",
			{Consistency: 3}:           "consistency",
		} {
			_, err := r.Locks().History(rig.Soon(t), req)
			if got := rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT").GetField(); got != field {
				t.Errorf("{%v}: field %q, want %q", req, got, field)
			}
		}
	})
}

// TestHistorySelectsEntries checks the fields of an entry, and selection by name and time over
// gRPC and HTTP.
func TestHistorySelectsEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithHistory, rig.WithHTTP).AwaitNewestLevel()
		began := r.Clock.Now()
		at := func(seconds time.Duration) *timestamppb.Timestamp {
			return timestamppb.New(began.Add(seconds * time.Second))
		}
		first := r.Acquire("a", time.Hour)
		r.Clock.Advance(time.Second)
		waiter := r.Queue(rig.Soon(t), r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Mode: pb.Mode_MODE_SHARED, Ttl: rig.Span(time.Hour), Owner: "waiter", WaitForever: true})
		r.Clock.Advance(2 * time.Second)
		if _, err := r.Locks().ForceRelease(rig.Soon(t), &pb.ForceReleaseRequest{Name: "a", By: "ops"}); err != nil {
			t.Fatal(err)
		}
		second := (<-waiter).Grant
		r.Clock.Advance(time.Second)
		cycle(r, "ab", "b")

		pages, _ := historyPages(rig.Soon(t), &pb.HistoryRequest{Name: "a"}, r)
		want := &pb.HistoryResponse{Since: at(0), NodeId: "n1", Entries: []*pb.HistoryEntry{{
			Name: "a", Token: 1, LeaseId: first.GetLeaseId(), Owner: "holder", Principal: "anonymous", Mode: pb.Mode_MODE_EXCLUSIVE,
			GrantedAt: at(0), EndedAt: at(3), Cause: pb.EndCause_END_CAUSE_FORCE_RELEASED, By: "ops", ByPrincipal: "anonymous",
		}, {
			Name: "a", Token: 2, LeaseId: second.GetLeaseId(), Owner: "waiter", Principal: "anonymous", Mode: pb.Mode_MODE_SHARED,
			QueuedAt: at(1), GrantedAt: at(3), Waited: rig.Span(2 * time.Second), WaitedFor: []*pb.HistoryHolder{{Token: 1, Owner: "holder", Principal: "anonymous"}},
		}}}
		if !proto.Equal(pages[0], want) {
			t.Errorf("got  %v\nwant %v", pages[0], want)
		}
		yearOne, lastYear := timestamppb.New(time.Time{}), timestamppb.New(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC))
		for req, want := range map[*pb.HistoryRequest]string{
			{}:                                "a:1 a:2 ab:3 b:3",
			{Since: yearOne, Until: lastYear}: "a:1 a:2 ab:3 b:3",
			{Prefix: "a"}:                     "a:1 a:2 ab:3",
			{Name: "c"}:                       "",
			{Until: at(0)}:                    "a:1",
			{Since: at(3), Until: at(3)}:      "a:1 a:2",
			{Since: at(4)}:                    "a:2 ab:3 b:3",
			{At: at(2)}:                       "a:1 a:2",
			{At: at(3)}:                       "a:2",
			{At: lastYear}:                    "a:2",
		} {
			if _, entries := historyPages(rig.Soon(t), req, r); summary(entries) != want {
				t.Errorf("{%v}: got %q, want %q", req, summary(entries), want)
			}
		}
		for _, req := range []*pb.HistoryRequest{{At: at(-1)}, {Until: at(-1)}, {At: yearOne}} {
			_, err := r.Locks().History(rig.Soon(t), req)
			rig.CheckError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
		}
		if s := r.Status().GetHistory(); !proto.Equal(s.GetSince(), at(0)) || s.GetBytes() == 0 || s.GetGaps() != 0 || !s.GetRecording() {
			t.Errorf("status: %v", s)
		}

		for _, try := range []struct {
			path string
			code int
			has  string
		}{
			{"/v1/locks/history?name=a&at=" + at(2).AsTime().Format(time.RFC3339Nano), 200, `"waited":"2s","waitedFor":[{"token":1,`},
			{"/v1/locks/history?prefix=b&pageSize=1&consistency=stale", 200, `"entries":[{"name":"b","token":3,`},
			{"/v1/locks/history?until=1999-01-01T00:00:00Z", 400, `"reason":"OUT_OF_RANGE"`},
			{"/v1/locks/history?since=yesterday", 400, "since: must be"},
			{"/v1/cluster/status", 200, `"recording":true`},
		} {
			if got := r.DoHTTP(rig.Soon(t), try.path, ""); got.Code != try.code || !strings.Contains(got.Body, try.has) {
				t.Errorf("%s: %d %s, want %d with %s", try.path, got.Code, got.Body, try.code, try.has)
			}
		}
	})
}

func TestNoHistory(t *testing.T) {
	for name, set := range map[string]func(*testing.T, *server.Config){
		"in memory": func(_ *testing.T, c *server.Config) { c.InMemory, c.DataDir = true, "" },
		"no age":    func(_ *testing.T, c *server.Config) { c.HistoryAge = 0 },
		"no size":   func(_ *testing.T, c *server.Config) { c.HistoryBytes = 0 },
		"unreadable": func(t *testing.T, c *server.Config) {
			if err := os.Mkdir(filepath.Join(c.DataDir, "history.db"), 0o700); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithHistory, rig.WithHTTP, func(c *server.Config) { set(t, c) })
				cycle(r, "a")
				for _, consistency := range consistencies {
					_, err := r.Locks().History(rig.Soon(t), &pb.HistoryRequest{Consistency: consistency})
					rig.CheckError(t, err, codes.FailedPrecondition, "NO_HISTORY")
				}
				if got := r.DoHTTP(rig.Soon(t), "/v1/locks/history", ""); got.Reason() != "NO_HISTORY" {
					t.Errorf("over HTTP: %+v", got)
				}
				if s := r.Status().GetHistory(); (s != nil) != (name == "unreadable") || s.GetRecording() || s.GetSince() != nil {
					t.Errorf("status: %v", s)
				}
			})
		})
	}
}

// TestHistoryPagesAreLimitedInSize checks that a page of large entries ends early, and that the next
// one continues where it ends.
func TestHistoryPagesAreLimitedInSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithHistory)
		var names []string
		for n := range 64 {
			names = append(names, fmt.Sprintf("%s%02d", strings.Repeat("n", 500), n))
		}
		const holds = 10
		for range holds {
			cycle(r, names...)
		}
		pages, entries := historyPages(rig.Soon(t), &pb.HistoryRequest{PageSize: 1000}, r)
		if len(pages) < 2 || len(entries) != holds*len(names) || proto.Size(pages[0]) > 140<<10 {
			t.Fatalf("%d entries on %d pages, the first of %d bytes", len(entries), len(pages), proto.Size(pages[0]))
		}
		for i, e := range entries {
			if e.GetName() != names[i/holds] || e.GetToken() != uint64(i%holds+1) {
				t.Fatalf("entry %d is %v", i, e)
			}
		}
		if pages, _ := historyPages(rig.Soon(t), &pb.HistoryRequest{}, r); len(pages[0].GetEntries()) != 100 {
			t.Errorf("a default page has %d entries", len(pages[0].GetEntries()))
		}
	})
}

// TestHistoryInCluster checks which member answers, and that a page token works on any member.
func TestHistoryInCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, rig.WithHistory, func(c *server.Config) { c.Clock = nil })
		leader, follower := all.Leader(), all[1]
		for range 3 {
			cycle(follower, "a", "b")
		}
		follower.Acquire("a", time.Hour)
		check := func(req *pb.HistoryRequest, asked, answering []*rig.Server) {
			t.Helper()
			pages, entries := historyPages(rig.Soon(t), req, asked...)
			if got := summary(entries); got != "a:1 a:2 a:3 a:4 b:1 b:2 b:3" || len(pages) != 4 {
				t.Errorf("{%v}: %s on %d pages", req, got, len(pages))
			}
			for i, page := range pages {
				if want := answering[i%len(answering)].Config.NodeID; page.GetNodeId() != want {
					t.Errorf("{%v}: page %d is from %s, not %s", req, i, page.GetNodeId(), want)
				}
			}
		}
		check(&pb.HistoryRequest{PageSize: 2}, all, rig.Cluster{leader})
		time.Sleep(time.Second) // the followers apply the last entry
		check(&pb.HistoryRequest{PageSize: 2, Consistency: stale}, all, all)

		all[2].Stop()
		leader.Stop()
		_, err := follower.Locks().History(rig.Soon(t), &pb.HistoryRequest{})
		rig.CheckError(t, err, codes.Unavailable, "NOT_LEADER")
		check(&pb.HistoryRequest{PageSize: 2, Consistency: stale}, rig.Cluster{follower}, rig.Cluster{follower})
	})
}

// TestHistoryHidesUnreadableLocks checks that neither entries nor page tokens mention a lock that
// the caller may not read, even if it shares a request with a readable one.
func TestHistoryHidesUnreadableLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		for _, name := range []string{"a-secret", "b/secret", "z-secret"} {
			if _, err := g.Locks().Acquire(op, &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Hour), Owner: "secret holder"}); err != nil {
				t.Fatal(err)
			}
		}
		go g.Locks().Acquire(ann, &pb.AcquireRequest{Names: []string{"a/1", "b/secret"}, Ttl: rig.Span(time.Hour), WaitForever: true})
		synctest.Wait()
		if _, err := g.Locks().ForceRelease(op, &pb.ForceReleaseRequest{Name: "b/secret", By: "secret breaker"}); err != nil {
			t.Fatal(err)
		}
		holdAs(g, t, "token:op", "a/2", "a/3", "c/secret")
		if _, entries := historyPages(op, &pb.HistoryRequest{Name: "b/secret"}, g.Server); len(entries) != 2 || len(entries[1].GetWaitedFor()) != 1 {
			t.Errorf("the operator got %v", entries)
		}
		for _, consistency := range consistencies {
			for size := int32(1); size < 5; size++ {
				pages, entries := historyPages(ann, &pb.HistoryRequest{PageSize: size, Consistency: consistency}, g.Server)
				if got := summary(entries); got != "a/1:4 a/2:5 a/3:5" || len(pages) != int(2/size+1) || len(entries[0].GetWaitedFor()) > 0 {
					t.Errorf("pages of %d: %v", size, pages)
				}
				for _, page := range pages {
					if token, err := base64.RawURLEncoding.DecodeString(page.GetNextPageToken()); err != nil || strings.Contains(fmt.Sprint(page, string(token)), "secret") {
						t.Errorf("page %v, with token %q", page, token)
					}
				}
			}
		}
		denied := []*pb.HistoryRequest{{Name: "b/secret"}, {Name: "b/unused"}, {Prefix: "b/"}}
		for _, consistency := range consistencies {
			for _, req := range denied {
				req.Consistency = consistency
				_, err := g.Locks().History(ann, req)
				rig.CheckError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
			}
		}
		lines := slices.DeleteFunc(strings.Split(g.StopAndReadAudit(t), "\n"), func(line string) bool {
			return !strings.Contains(line, `"outcome":"denied"`) || !strings.Contains(line, `"verb":"read"`) || !strings.Contains(line, "token:ann")
		})
		if len(lines) != len(denied)*len(consistencies) {
			t.Errorf("audited denials: %q", lines)
		}
	})
}

// TestHistoryFiltersHideUnreadableLocks checks that a caller sees no outcome of a lock that it may
// not read, even if that lock shares a hold with a readable one.
func TestHistoryFiltersHideUnreadableLocks(t *testing.T) {
	const failed, latest = pb.HistoryFilter_HISTORY_FILTER_FAILED, pb.HistoryFilter_HISTORY_FILTER_LATEST
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		for _, names := range [][]string{{"a-secret"}, {"a/1", "b/secret"}, {"a/2"}, {"z-secret"}} {
			hold := holdAs(g, t, "token:op", names...)
			release := &pb.ReleaseRequest{Name: names[0], Token: hold.GetToken(), Outcome: &pb.Outcome{Detail: "disk full in " + names[0]}}
			if _, err := g.Locks().Release(op, release); err != nil {
				t.Fatal(err)
			}
		}
		if _, entries := historyPages(op, &pb.HistoryRequest{Filter: failed}, g.Server); len(entries) != 5 {
			t.Errorf("the operator got %v, want 5 entries", entries)
		}
		for _, consistency := range consistencies {
			pages, entries := historyPages(ann, &pb.HistoryRequest{Filter: failed, PageSize: 1, Consistency: consistency}, g.Server)
			if got := summary(entries); got != "a/1:2 a/2:3" || len(pages) != 2 {
				t.Errorf("entries = %q in %d pages, want a/1 and a/2 in 2", got, len(pages))
			}
			for _, page := range pages {
				token, _ := base64.RawURLEncoding.DecodeString(page.GetNextPageToken())
				if strings.Contains(fmt.Sprint(page, string(token)), "secret") || page.GetFilter() != failed {
					t.Errorf("page = %v with token %q, want the filter and no secret", page, token)
				}
			}
			for _, filter := range []pb.HistoryFilter{0, failed, pb.HistoryFilter_HISTORY_FILTER_LOCKS} {
				for text, want := range map[string]string{"SECRET": "", "A": "a/1:2 a/2:3", "2": "a/2:3"} {
					pages, entries := historyPages(ann, &pb.HistoryRequest{Filter: filter, Contains: text, PageSize: 1, Consistency: consistency}, g.Server)
					if got := summary(entries); got != want || pages[0].GetContains() != text {
						t.Errorf("search for %q with %v = %v, want %q and the text", text, filter, pages, want)
					}
				}
			}
			for _, req := range []*pb.HistoryRequest{{Filter: failed, Prefix: "b/"}, {Filter: failed, Name: "b/secret"}, {Filter: latest, Name: "b/secret"}} {
				req.Consistency = consistency
				_, err := g.Locks().History(ann, req)
				rig.CheckError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
			}
		}
		for _, req := range []*pb.HistoryRequest{{Filter: latest}, {Filter: 9}, {Filter: failed, At: timestamppb.Now()}, {Filter: failed, Until: timestamppb.Now()}} {
			_, err := g.Locks().History(op, req)
			rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
		}
	})
}
