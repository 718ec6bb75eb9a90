package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// partitionableClient returns a client that the test can cut off from the server, and later
// reconnect, without affecting other clients.
func partitionableClient(t *testing.T, s *clienttest.Server) (c *client.Client, cutOff func() (mend func())) {
	var mu sync.Mutex
	var conns []net.Conn
	off := false
	c = s.Client(t, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		mu.Lock()
		defer mu.Unlock()
		if off {
			return nil, errors.New("cut off")
		}
		conn, err := memnet.DialContext(ctx, "tcp", address)
		conns = append(conns, conn)
		return conn, err
	})))
	set := func(to bool) {
		mu.Lock()
		defer mu.Unlock()
		off = to
		for _, conn := range conns {
			conn.Close()
		}
	}
	return c, func() func() {
		set(true)
		return func() { set(false) }
	}
}

// TestElectHasOneLeaderAtATime checks that a leader loses its lock before another one leads,
// even when it is partitioned, and does not campaign again until its function has returned.
func TestElectHasOneLeaderAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		first, cutOff := partitionableClient(t, s)
		second := s.Client(t)
		ctx, cancel := context.WithCancel(t.Context())
		var lead atomic.Pointer[client.Lock] // the first leader's lock
		var begun atomic.Int64
		slow, late := make(chan struct{}), errors.New("late")
		var group sync.WaitGroup
		group.Go(func() {
			err := first.Elect(ctx, "leader", "first", func(ctx context.Context, l *client.Lock) error {
				lead.Store(l)
				begun.Add(1)
				<-ctx.Done()
				<-slow // the function is slow to return
				return late
			}, client.TTL(3*time.Second))
			if err != late { // ctx is canceled by then
				t.Errorf("the first: %v", err)
			}
		})
		eventually(t, "the first leads", func() bool { return begun.Load() == 1 })
		over := errors.New("enough")
		led := make(chan struct{})
		group.Go(func() {
			err := second.Elect(ctx, "leader", "second", func(ctx context.Context, l *client.Lock) error {
				if lead.Load().Err() == nil { // Err reads the clock, which here advances faster than any goroutine reacts
					t.Error("two leaders at the same time")
				}
				close(led)
				return over
			}, client.TTL(3*time.Second))
			if err != over {
				t.Errorf("the second: %v", err)
			}
		})
		eventually(t, "the second waits", func() bool {
			k, err := second.Get(ctx, "leader")
			return err == nil && k.WaiterCount == 1 && k.Holders[0].Value() == "first"
		})
		s.Advance(5 * time.Second)
		if err := lead.Load().Err(); err != nil {
			t.Fatal("the first is renewed:", err)
		}
		cutOff()
		for range 100 {
			s.Advance(100 * time.Millisecond)
			select {
			case <-led:
			default:
				continue
			}
			break
		}
		<-led
		if n := begun.Load(); n != 1 {
			t.Errorf("the first candidate led %d times before its function returned", n)
		}
		cancel()
		close(slow)
		group.Wait()
	})
}

// TestRecalledLeaderStepsDown checks that a recall cancels the leader's context, that the lock
// stays held until its function returns, and that the requester then gets the lock ahead of
// earlier waiters. The old leader campaigns again, without replacing the new one.
func TestRecalledLeaderStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		old, passed, fresh := s.Client(t, client.WithOwner("old")), s.Client(t, client.WithOwner("passed")), s.Client(t, client.WithOwner("fresh"))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var group sync.WaitGroup
		defer group.Wait()
		defer cancel()
		terms := make(chan *client.Lock)
		group.Go(func() {
			old.Elect(ctx, "leader", "old", func(ctx context.Context, l *client.Lock) error {
				terms <- l
				<-ctx.Done()
				if errors.Is(context.Cause(ctx), client.ErrRecalled) && l.Err() != nil {
					t.Errorf("recalled, and not held any more: %v", l.Err())
				}
				return nil
			}, client.Replace(client.RecallRequest{Within: time.Minute}))
		})
		first := <-terms
		group.Go(func() { passed.Acquire(ctx, "leader") })
		eventually(t, "one waits", func() bool { k, err := fresh.Get(ctx, "leader"); return err == nil && k.WaiterCount == 1 })
		l := acquire(t, fresh, "leader", client.Replace(client.RecallRequest{Within: time.Minute, Reason: "a new release"}))
		if r, ok := first.Recall(); !ok || r.Reason != "a new release" || r.By != "fresh" || r.ToLeaseID != l.LeaseID() {
			t.Errorf("%+v", r)
		}
		k, err := fresh.Get(ctx, "leader")
		if err != nil || k.Holders[0].HandedOverBy != first.Token() || k.Holders[0].Owner != "fresh" {
			t.Fatalf("%v %+v", err, k.Holders)
		}
		eventually(t, "the old one campaigns again", func() bool { k, err := fresh.Get(ctx, "leader"); return err == nil && k.WaiterCount == 2 })
		if _, asked := l.Recall(); asked {
			t.Error("the old leader recalled its successor")
		}
	})
}

// TestElectAlwaysReleasesLock checks that Elect releases the lock if the function returns
// immediately or panics, and if the campaign is canceled just as the lock is granted.
func TestElectAlwaysReleasesLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, other := s.Client(t), s.Client(t)
		over := errors.New("over")
		for _, want := range []error{nil, over} {
			if err := c.Elect(t.Context(), "a", "", func(context.Context, *client.Lock) error { return want }); err != want {
				t.Errorf("%v, not %v", err, want)
			}
			waitUntilFree(t, other, "a")
		}
		func() {
			defer func() { recover() }()
			c.Elect(t.Context(), "a", "", func(context.Context, *client.Lock) error { panic(over) })
		}()
		waitUntilFree(t, other, "a")
		for range 30 {
			held := acquire(t, other, "a")
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() {
				ended <- c.Elect(ctx, "a", "", func(ctx context.Context, _ *client.Lock) error {
					<-ctx.Done()
					return nil
				})
			}()
			waitForWaiters(t, other, "a", 1)
			go cancel()
			if err := held.Release(t.Context()); err != nil {
				t.Error(err)
			}
			if err := <-ended; !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			waitUntilFree(t, other, "a")
		}
	})
}

// earlyDeadlineStream is a watch that times out just before its context does.
type earlyDeadlineStream struct {
	grpc.ClientStream
	received int
}

func (h *earlyDeadlineStream) RecvMsg(m any) error {
	if h.received++; h.received > 1 {
		return status.Error(codes.DeadlineExceeded, "context deadline exceeded")
	}
	return h.ClientStream.RecvMsg(m)
}

// TestObserveOutlivesItsWatches checks that an observer continues after a watch ends.
func TestObserveOutlivesItsWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var watches atomic.Int32
		c := s.Client(t, client.WithDialOptions(grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				stream, err := open(ctx, desc, conn, method, opts...)
				if err == nil && method == pb.LockService_Watch_FullMethodName && watches.Add(1) < 3 {
					return &earlyDeadlineStream{ClientStream: stream}, nil
				}
				return stream, err
			})))
		other := s.Client(t)
		var group sync.WaitGroup
		defer group.Wait()
		for _, err := range c.Observe(t.Context(), "a") {
			if err != nil {
				t.Fatal(err)
			}
			if watches.Load() >= 3 {
				break
			}
			group.Go(func() {
				eventually(t, "it starts a new watch", func() bool { return watches.Load() >= 3 })
				acquire(t, other, "a")
			})
		}
	})
}

// TestObserveNeverGoesBack checks that an observer eventually sees the newest value and never
// an older one, even though its connection keeps breaking.
func TestObserveNeverGoesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder, observer := s.Client(t), s.Client(t)
		const terms, values = 5, 20
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var group sync.WaitGroup
		group.Go(func() {
			for range terms {
				l, err := holder.Acquire(ctx, "a", client.Value("0"), client.TTL(time.Hour))
				if err != nil {
					t.Error(err)
					return
				}
				for i := range values {
					if err := l.SetValue(ctx, fmt.Sprint(i)); err != nil {
						t.Error(err)
					}
					if i%7 == 0 {
						s.Cut()
						s.Restore()
					}
				}
				if err := l.Release(ctx); err != nil {
					t.Error(err)
				}
			}
			l, err := holder.Acquire(ctx, "a", client.Value("last"))
			if err != nil || l.Err() != nil {
				t.Error(err)
			}
		})
		var last client.Holder
		for h, err := range observer.Observe(ctx, "a") {
			if err != nil {
				t.Fatal(err)
			}
			if h.Token != 0 && (h.Token < last.Token || h.Token == last.Token && h.MetadataRevision <= last.MetadataRevision) {
				t.Errorf("token %d with value %q after token %d with %q", h.Token, h.Value(), last.Token, last.Value())
			}
			if h.Token != 0 {
				last = h
			}
			if h.Value() == "last" {
				break
			}
		}
		group.Wait()
	})
}

// TestReplacedOwnerDoesNotReplaceSuccessors checks that a replaced owner gets ErrReplaced and,
// when a supervisor restarts it, waits in the queue. This holds for any number of successors,
// even if they change their metadata. Owners with the same name are indistinguishable.
func TestReplacedOwnerDoesNotReplaceSuccessors(t *testing.T) {
	for name, test := range map[string]struct {
		owners []string
		late   bool // the holders do not release in time
		asks   bool
	}{
		"two":           {owners: []string{"a", "b"}},
		"three":         {owners: []string{"a", "b", "c"}},
		"not in time":   {owners: []string{"a", "b"}, late: true},
		"the same name": {owners: []string{"a", "a"}, asks: true},
		"a new owner":   {owners: []string{"b", "c", "a"}, asks: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := clienttest.StartInBubble(t)
				replace := client.Replace(client.RecallRequest{Within: time.Minute})
				var holder *client.Lock
				for _, owner := range test.owners {
					last, next := holder, make(chan *client.Lock)
					go func() { next <- acquire(t, s.Client(t, client.WithOwner(owner)), "a", replace) }()
					if last != nil {
						<-last.Recalled()
						if test.late {
							s.Advance(2 * time.Minute)
							<-last.Done()
						} else if err := last.GiveBack(t.Context()); err != nil || !errors.Is(last.Err(), client.ErrReleased) {
							t.Errorf("%v; %v", err, last.Err())
						}
						if !errors.Is(last.Err(), client.ErrReplaced) {
							t.Errorf("the error is not ErrReplaced: %v", last.Err())
						}
					}
					holder = <-next
					if err := holder.SetMetadata(t.Context(), map[string]string{"job": "7"}); err != nil {
						t.Error(err)
					}
				}
				ctx, cancel := context.WithCancel(t.Context())
				var group sync.WaitGroup
				again := s.Client(t, client.WithOwner("a"))
				group.Go(func() { again.Acquire(ctx, "a", replace) })
				time.Sleep(10 * time.Second)
				if _, asked := holder.Recall(); asked != test.asks {
					t.Errorf("the holder was recalled: %t", asked)
				}
				cancel()
				group.Wait()
				if err := holder.Release(t.Context()); err != nil || errors.Is(holder.Err(), client.ErrReplaced) != test.asks {
					t.Errorf("%v; %v", err, holder.Err())
				}
			})
		})
	}
}

// TestReplaceRejectsUnderLeaseID checks that Replace is rejected with UnderLeaseID, because a
// holder could not hand the lock over to such a request.
func TestReplaceRejectsUnderLeaseID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		if _, err := c.Acquire(t.Context(), "a", client.UnderLeaseID(1), client.Replace(client.RecallRequest{})); !errors.Is(err, client.ErrInvalid) {
			t.Error(err)
		}
	})
}
