package goclient

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/division"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// groupScene has a durable server and workers that divide the group "g", with a TTL of 10 s.
type groupScene struct {
	outageScene
	items []string
	tap   tap // on the stream of each worker

	mu      sync.Mutex
	running map[string][]*groupWorker // by item
	starts  int                       // since the last call of wantEven
	errors  map[string][]error        // by item
}

// groupWorker is one process.
type groupWorker struct {
	*client.Client
	route movableAddress
	list  atomic.Pointer[[]string] // nil makes the listing fail
	leave context.CancelFunc
	ended chan error
}

type itemFunc = func(context.Context, string, *client.Lock) error

func runGroupScene(t *testing.T, items int, fn func(s *groupScene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &groupScene{running: make(map[string][]*groupWorker), errors: make(map[string][]error)}
		s.T, s.address, s.dir = t, memnet.Address(), t.TempDir()
		s.startServer()
		s.operator = clientOf(t, s.address, client.WithOnWarning(func(client.Warning) {}))
		for i := range items {
			s.items = append(s.items, fmt.Sprintf("%03d", i))
		}
		fn(s)
	})
}

func untilCanceled(ctx context.Context, _ string, _ *client.Lock) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s *groupScene) join(n int, opts ...client.DivideOption) (workers []*groupWorker) {
	for range n {
		workers = append(workers, s.start(s.items, untilCanceled, opts...))
	}
	return workers
}

func (s *groupScene) start(list []string, work itemFunc, opts ...client.DivideOption) *groupWorker {
	w := &groupWorker{ended: make(chan error, 1)}
	w.route.move(s.address)
	w.Client = w.route.client(s.T, client.WithOnWarning(func(client.Warning) {}), s.tap.option())
	s.run(w, list, work, opts...)
	return w
}

func (s *groupScene) run(w *groupWorker, list []string, work itemFunc, opts ...client.DivideOption) {
	w.list.Store(&list)
	items := func(context.Context) ([]string, error) {
		if list := w.list.Load(); list != nil {
			return *list, nil
		}
		return nil, errors.New("the database is down")
	}
	record := func(change func()) {
		s.mu.Lock()
		defer s.mu.Unlock()
		change()
	}
	recorded := func(ctx context.Context, item string, l *client.Lock) error {
		record(func() { s.running[item], s.starts = append(s.running[item], w), s.starts+1 })
		defer record(func() {
			s.running[item] = slices.DeleteFunc(s.running[item], func(o *groupWorker) bool { return o == w })
		})
		return work(ctx, item, l)
	}
	onError := client.OnItemError(func(item string, err error) { record(func() { s.errors[item] = append(s.errors[item], err) }) })
	ctx, leave := context.WithCancel(s.Context())
	w.leave = leave
	var divide sync.WaitGroup
	divide.Go(func() {
		w.ended <- w.Divide(ctx, "g", items, recorded, append(opts, onError, client.TTL(10*time.Second))...)
	})
	s.Cleanup(divide.Wait)
}

// loads waits, checks that every item runs exactly once, and returns the workers' loads in ascending order.
func (s *groupScene) loads(after time.Duration) []int {
	s.Helper()
	time.Sleep(after)
	s.mu.Lock()
	defer s.mu.Unlock()
	loads := make(map[*groupWorker]int)
	for _, item := range s.items {
		if len(s.running[item]) != 1 {
			s.Fatalf("item %q has %d workers, want 1", item, len(s.running[item]))
		}
		loads[s.running[item][0]]++
	}
	return slices.Sorted(maps.Values(loads))
}

// wantEven waits, and checks the shares and the number of starts since the last call. With -1, any number is fine.
func (s *groupScene) wantEven(after time.Duration, workers, starts int) {
	s.Helper()
	loads := s.loads(after)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(loads) != workers || loads[workers-1]-loads[0] > 1 || (starts >= 0 && s.starts != starts) {
		s.Fatalf("loads = %v after %d starts, want %d even loads after %d", loads, s.starts, workers, starts)
	}
	s.starts = 0
}

func (s *groupScene) errorsOf(item string) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.errors[item])
}

func TestDivideMovesTheMinimum(t *testing.T) {
	runGroupScene(t, 60, func(s *groupScene) {
		workers := s.join(1)
		time.Sleep(2 * time.Second) // the first must not take everything
		workers = append(workers, s.join(3)...)
		s.wantEven(2*time.Second, 4, 60)
		workers = append(workers, s.join(1)...)
		s.wantEven(9*time.Second, 4, 0)
		s.wantEven(2*time.Second, 5, 12)
		for i, old := range workers { // each replacement inherits the items of its predecessor
			workers[i] = s.join(1)[0]
			time.Sleep(8 * time.Second)
			old.leave()
			s.wantEven(500*time.Millisecond, 5, 12)
			if err := <-old.ended; !errors.Is(err, context.Canceled) {
				s.Errorf("Divide = %v, want the context's error", err)
			}
		}
		workers[0].leave()
		s.wantEven(500*time.Millisecond, 4, 12)
		workers[1].route.move("")
		s.wantEven(11*time.Second, 3, 15)
		workers[1].route.move(s.address)
		s.wantEven(25*time.Second, 4, 15)
		s.wantEven(10*time.Minute, 4, 0)
		if status, err := s.operator.Admin().Status(s.Context()); err != nil || status.Leases != 4 || len(s.errors) != 0 {
			s.Errorf("leases = %d, %v, and errors = %v; want one lease per worker and no errors", status.Leases, err, s.errors)
		}
	})
}

// crashLoop starts a worker again and again for a while, and calls check before each crash.
func (s *groupScene) crashLoop(lifetime, total time.Duration, check func()) {
	for range total / lifetime {
		w := s.join(1)[0]
		time.Sleep(lifetime)
		check()
		w.crash()
	}
}

// crash stops a worker without a word to the server.
func (w *groupWorker) crash() {
	w.route.move("")
	w.leave()
}

func TestRestartedWorkerInheritsItsItems(t *testing.T) {
	runGroupScene(t, 80, func(s *groupScene) {
		workers := s.join(4)
		s.wantEven(4*time.Second, 4, 80)
		workers[0].crash()
		time.Sleep(time.Second)
		s.join(1)
		s.wantEven(time.Minute, 4, 20)
	})
}

func TestDivideRescuesItemsOfIdleMember(t *testing.T) {
	runGroupScene(t, 30, func(s *groupScene) {
		idle, err := s.operator.Grant(s.Context(), time.Hour)
		if err != nil {
			s.Fatal(err)
		}
		if _, err := idle.Acquire(s.Context(), division.Group("g").MemberLock(idle.ID(), division.NewList(s.items))); err != nil {
			s.Fatal(err)
		}
		s.join(2)
		s.loads(10 * time.Second)
	})
}

func TestDivideDoesNotMarkRareFailures(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		s.start(s.items, func(context.Context, string, *client.Lock) error {
			time.Sleep(6 * time.Minute)
			return errors.New("the connection was reset")
		})
		time.Sleep(time.Hour)
		if k, err := s.operator.Get(s.Context(), "g/items/000"); err != nil || k.Holders[0].MetadataRevision != 0 {
			s.Errorf("holders = %+v, %v; want no mark", k.Holders, err)
		}
	})
}

func TestDivideReportsLeavingAfterAFailure(t *testing.T) {
	for leaveAfter, wantFailure := range map[time.Duration]bool{time.Second: true, 3 * time.Second: false} {
		runGroupScene(t, 1, func(s *groupScene) {
			var calls atomic.Int32
			w := s.start(s.items, func(ctx context.Context, _ string, _ *client.Lock) error {
				if calls.Add(1) > 1 {
					<-ctx.Done()
				}
				return errors.New("the connection is closed")
			}, client.Settle(0))
			time.Sleep(leaveAfter)
			w.leave()
			for e, err := range s.operator.Watch(s.Context(), "g/workers/", 1) {
				if err != nil {
					s.Fatal(err)
				}
				if e.Kind != client.EventEnded {
					continue
				}
				if hasFailed := e.Outcome != nil && !e.Outcome.Succeeded; hasFailed != wantFailure {
					s.Errorf("outcome after %v = %+v, want a failure: %t", leaveAfter, e.Outcome, wantFailure)
				}
				return
			}
		})
	}
}

func TestDivideSpreadsRetries(t *testing.T) {
	runGroupScene(t, 20, func(s *groupScene) {
		var times sync.Map
		s.start(s.items, func(context.Context, string, *client.Lock) error {
			times.Store(time.Now(), true)
			return errors.New("the database is down")
		})
		time.Sleep(time.Minute)
		distinct := 0
		times.Range(func(_, _ any) bool { distinct++; return true })
		if distinct < 50 {
			s.Errorf("20 items were retried at %d different times, want each at its own", distinct)
		}
	})
}

func TestDivideOutlastsOutage(t *testing.T) {
	for maxDoubt, starts := range map[time.Duration]int{0: -1, time.Minute: 0} {
		runGroupScene(t, 30, func(s *groupScene) {
			s.join(3, client.MaxDoubt(maxDoubt))
			s.wantEven(5*time.Second, 3, 30)
			s.stopServer()
			time.Sleep(15 * time.Second)
			s.mu.Lock()
			if running := len(slices.Concat(slices.Collect(maps.Values(s.running))...)); (running == 0) != (maxDoubt == 0) {
				s.Errorf("%d items run during the outage with MaxDoubt(%v)", running, maxDoubt)
			}
			s.mu.Unlock()
			s.startServer()
			s.wantEven(2*time.Minute, 3, starts)
			s.join(2, client.Settle(4*time.Second))
			s.wantEven(5*time.Second, 5, 12)
		})
	}
}

func TestDivideFollowsLists(t *testing.T) {
	runGroupScene(t, 30, func(s *groupScene) {
		all := s.items
		workers := []*groupWorker{s.start(all[:6], untilCanceled), s.start(all, untilCanceled), s.start(all[3:], untilCanceled)}
		s.loads(30 * time.Second)
		s.mu.Lock()
		s.starts = 0
		s.mu.Unlock()
		s.loads(5 * time.Minute)
		if s.starts != 0 {
			s.Fatalf("%d items have moved while the lists differed, want none", s.starts)
		}
		for _, w := range workers {
			w.list.Store(&all)
		}
		s.wantEven(7*time.Second, 3, -1)
		workers[0].list.Store(nil)
		s.wantEven(time.Minute, 3, 0)
		if len(s.errorsOf("")) == 0 {
			s.Error("the failed listing was not reported")
		}
		s.items = all[:9]
		for _, w := range workers {
			w.list.Store(&s.items)
		}
		s.wantEven(7*time.Second, 3, -1)
		if locks, _, err := s.operator.ListAll(s.Context(), "g/"); err != nil || len(locks) != 9+3 {
			s.Errorf("the group has %d locks, %v; want one per item and worker", len(locks), err)
		}
	})
}

func TestDivideLendsItem(t *testing.T) {
	runGroupScene(t, 4, func(s *groupScene) {
		var saved atomic.Bool
		s.start(s.items, func(ctx context.Context, _ string, l *client.Lock) error {
			<-ctx.Done()
			time.Sleep(5 * time.Second)
			saved.Store(l.Err() == nil && errors.Is(context.Cause(ctx), client.ErrRecalled))
			return context.Cause(ctx)
		})
		s.wantEven(4*time.Second, 1, 4)
		borrowed := acquire(s.T, s.operator, "g/items/001", client.LockDelay(time.Minute))
		if !saved.Load() {
			s.Error("the item moved before its function had saved its progress")
		}
		time.Sleep(time.Minute)
		if err := s.operator.Admin().RevokeLease(s.Context(), borrowed.LeaseID(), client.RevokeRequest{By: "operator"}); err != nil {
			s.Fatal(err)
		}
		s.wantEven(61*time.Second, 1, 1)
		if err := s.operator.Recall(s.Context(), "g/items/002", client.RecallRequest{Within: time.Hour}); err != nil {
			s.Fatal(err)
		}
		s.wantEven(6*time.Second, 1, 1)
	})
}

func TestDivideQueuesForClosedItem(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		acquire(s.T, s.operator, "g/items/000", client.AtLeast(time.Minute)).Release(s.Context())
		s.join(1)
		time.Sleep(30 * time.Second)
		if k, err := s.operator.Get(s.Context(), "g/items/000"); err != nil || k.WaiterCount != 1 {
			s.Errorf("waiters = %d, %v; want the worker to wait instead of polling", k.WaiterCount, err)
		}
		s.wantEven(31*time.Second, 1, 1)
	})
}

func TestDivideRepairsBrokenLocks(t *testing.T) {
	runGroupScene(t, 4, func(s *groupScene) {
		s.join(1)
		s.wantEven(4*time.Second, 1, 4)
		locks, _, _ := s.operator.ListAll(s.Context(), "g/")
		for _, k := range locks[3:] { // an item, and the membership
			if err := s.operator.Admin().Break(s.Context(), k.Name, client.BreakRequest{By: "operator"}); err != nil {
				s.Fatal(err)
			}
		}
		s.wantEven(time.Second, 1, 1)
	})
}

func TestDivideContainsBadItems(t *testing.T) {
	runGroupScene(t, 2, func(s *groupScene) {
		var returns atomic.Int64
		s.start(append([]string{"fails", "panics", "returns", "bad\x00name"}, s.items...), func(ctx context.Context, item string, l *client.Lock) error {
			switch item {
			case "fails":
				return errors.New("no such tenant")
			case "panics":
				panic("a bug")
			case "returns":
				returns.Add(1)
				return nil
			}
			return untilCanceled(ctx, item, l)
		})
		s.loads(2 * time.Minute)
		for item, text := range map[string]string{"fails": "no such tenant", "panics": "panic: a bug", "bad\x00name": "name"} {
			if got := s.errorsOf(item); len(got) < 4 || len(got) > 12 || !strings.Contains(got[0].Error(), text) {
				s.Errorf("%q reported %d errors, want 4 to 12 with %q: %v", item, len(got), text, got)
			}
		}
		if n := returns.Load(); n < 110 || n > 120 || len(s.errorsOf("returns")) != 0 {
			s.Errorf("a function that returns nil ran %d times, want once a second", n)
		}
		if status, _ := s.operator.Admin().Status(s.Context()); status.LastToken != 5+1 {
			s.Errorf("%d locks were granted, want one per valid item and the membership", status.LastToken)
		}
	})
}

func TestDivideDoesNotSpinOnReleasedLock(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		var calls atomic.Int64
		s.start(s.items, func(ctx context.Context, _ string, l *client.Lock) error { calls.Add(1); return l.Release(ctx) })
		time.Sleep(13 * time.Second)
		if n := calls.Load(); n < 8 || n > 11 {
			s.Errorf("calls = %d, want about one a second", n)
		}
	})
}

func TestDivideWaitsForStuckFunction(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		unstuck := make(chan struct{})
		stuck := s.start(s.items, func(context.Context, string, *client.Lock) error { <-unstuck; return nil })
		s.wantEven(4*time.Second, 1, 1)
		s.join(1)
		stuck.leave()
		s.wantEven(time.Minute, 1, 0)
		if got := s.errorsOf("000"); len(got) != 1 || !errors.Is(got[0], client.ErrItemStuck) {
			s.Errorf("errors = %v, want ErrItemStuck", got)
		}
		if err := s.operator.Admin().Break(s.Context(), "g/items/000", client.BreakRequest{By: "operator"}); err != nil {
			s.Error(err)
		}
		time.Sleep(time.Minute)
		if len(stuck.ended) != 0 {
			s.Error("Divide has returned before its function")
		}
		close(unstuck)
		s.wantEven(time.Second, 1, 1)
	})
}

func TestDivideReportsOnceThatItCannotJoin(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		w := &groupWorker{ended: make(chan error, 1)}
		w.route.move(memnet.Address())
		w.Client = w.route.client(s.T, client.WithOnWarning(func(client.Warning) {}))
		s.run(w, s.items, untilCanceled)
		time.Sleep(time.Minute)
		w.route.move(s.address)
		s.wantEven(time.Minute, 1, 1)
		if got := s.errorsOf(""); len(got) != 1 || !errors.Is(got[0], client.ErrUnavailable) {
			s.Errorf("errors = %v, want one ErrUnavailable", got)
		}
	})
}

// TestDivideReportsSlowList checks the first call of the list and a later one. Each takes two and a half TTLs.
func TestDivideReportsSlowList(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		var calls, reports atomic.Int32
		items := func(ctx context.Context) ([]string, error) {
			call := calls.Add(1)
			if call <= 2 {
				time.Sleep(25 * time.Second)
			}
			return []string{fmt.Sprint("call-", min(call, 2))}, ctx.Err()
		}
		onError := client.OnItemError(func(item string, err error) {
			if item != "" || !errors.Is(err, client.ErrListStuck) {
				s.Errorf("report for item %q = %v, want ErrListStuck", item, err)
			}
			reports.Add(1)
		})
		ctx, leave := context.WithTimeout(s.Context(), 5*time.Minute)
		defer leave()
		var worked []string
		work := func(ctx context.Context, item string, l *client.Lock) error {
			s.mu.Lock()
			worked = append(worked, item)
			s.mu.Unlock()
			return untilCanceled(ctx, item, l)
		}
		s.operator.Divide(ctx, "g", items, work, onError, client.TTL(10*time.Second))
		slices.Sort(worked)
		if got := reports.Load(); got != 4 || !slices.Equal(worked, []string{"call-1", "call-2"}) {
			s.Errorf("%d reports and work on %q, want two reports and the item of each slow call", got, worked)
		}
	})
}

func TestDivideRestartsStuckItemAfterLoss(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		var calls atomic.Int64
		s.start(s.items, func(context.Context, string, *client.Lock) error { calls.Add(1); <-s.Context().Done(); return nil })
		time.Sleep(4 * time.Second)
		if err := s.operator.Admin().Break(s.Context(), "g/items/000", client.BreakRequest{By: "operator"}); err != nil {
			s.Error(err)
		}
		time.Sleep(11 * time.Second)
		if calls.Load() != 2 {
			s.Errorf("calls = %d, want a second one after one TTL", calls.Load())
		}
	})
}

func TestCloseKeepsDividedItemsUntilWorkReturns(t *testing.T) {
	runGroupScene(t, 2, func(s *groupScene) {
		closing := s.start(s.items, func(ctx context.Context, item string, _ *client.Lock) error {
			<-ctx.Done()
			time.Sleep(map[string]time.Duration{"000": 10 * time.Second, "001": time.Minute}[item])
			return nil
		})
		s.wantEven(4*time.Second, 1, 2)
		closing.Close()
		s.join(1)
		s.wantEven(7*time.Second, 1, 0)
		s.wantEven(50*time.Second, 2, 1)
		s.wantEven(2*time.Second, 1, 1)
		if err := <-closing.ended; !errors.Is(err, client.ErrClosed) {
			s.Errorf("Divide = %v, want ErrClosed", err)
		}
	})
}

func TestDivideRejectsMistakes(t *testing.T) {
	runGroupScene(t, 1, func(s *groupScene) {
		for name, c := range map[string]struct {
			group string
			opt   client.DivideOption
		}{
			"no group": {"", client.Owner("o")}, "bad group": {"a\x00", client.Owner("o")}, "ambiguous group": {"a/items", client.Owner("o")},
			"TTL": {"g", client.TTL(0)}, "NoRenew": {"g", client.NoRenew()},
			"MaxDoubt": {"g", client.MaxDoubt(-1)}, "Settle": {"g", client.Settle(-1)}, "RefreshItems": {"g", client.RefreshItems(0)},
		} {
			if err := s.operator.Divide(s.Context(), c.group, client.FixedItems("a"), untilCanceled, c.opt); !errors.Is(err, client.ErrInvalid) {
				s.Errorf("%s: Divide = %v, want ErrInvalid", name, err)
			}
		}
		down := errors.New("down")
		if err := s.operator.Divide(s.Context(), "g", func(context.Context) ([]string, error) { return nil, down }, untilCanceled); !errors.Is(err, down) {
			s.Errorf("Divide = %v, want the error of the first listing", err)
		}
	})
}

func TestListAllCanBeFollowed(t *testing.T) {
	runGroupScene(t, 0, func(s *groupScene) {
		for i := range 501 {
			acquire(s.T, s.operator, fmt.Sprint("x/", i))
		}
		locks, revision, err := s.operator.ListAll(s.Context(), "x/")
		if err != nil || len(locks) != 501 {
			s.Fatalf("ListAll = %d locks, %v; want both pages", len(locks), err)
		}
		acquire(s.T, s.operator, "x/later")
		for e, err := range s.operator.Watch(s.Context(), "x/", revision+1) {
			if err != nil || e.Name != "x/later" {
				s.Errorf("first event = %+v, %v; want that of x/later", e, err)
			}
			break
		}
	})
}
