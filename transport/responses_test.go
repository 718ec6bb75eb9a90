package transport

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// largeListManager returns a manager with a listing of about 1 MiB, and a count of List calls.
func largeListManager() (*manager, *atomic.Int64) {
	var asked atomic.Int64
	list := make([]lease.LockInfo, 250)
	for i := range list {
		list[i] = lease.LockInfo{Lock: machine.Lock{Name: fmt.Sprint("lock/", i), Holders: []machine.Holder{{
			Token: 1, Metadata: []machine.Meta{{Key: "pad", Value: strings.Repeat("x", 4000)}},
		}}}}
	}
	return &manager{
		locks: func(_ context.Context, _ string, limit int) ([]lease.LockInfo, bool, error) {
			asked.Add(1)
			return list[:min(limit, len(list))], false, nil
		},
		keep: func(ids []lease.ID) ([]lease.KeepAlive, error) { return make([]lease.KeepAlive, 5*len(ids)), nil },
	}, &asked
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for until := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("%s: not within a minute", what)
		}
	}
}

// TestUnreadListsAreLimited checks that a client's List calls wait while it is not reading earlier
// responses. Renewals do not wait, and all calls complete once the client reads.
func TestUnreadListsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, asked := largeListManager()
		r := serve(t, Config{Manager: m, Workers: 5})
		l := r.dialRaw(t, http2test.Lazy())
		const calls = 200
		var ids []uint32
		for range calls {
			ids = append(ids, l.Call(pb.LockService_List_FullMethodName, &pb.ListRequest{PageSize: 1000}))
		}
		const most = 4 << 20 / maxPageBytes
		synctest.Wait()
		elapsed.AtMost(t, 0, "another client's calls", func() {
			for range 20 {
				if _, err := r.locks().List(callContext(t), &pb.ListRequest{}); err != nil {
					t.Fatalf("another client: %v", err)
				}
			}
		})
		if n := asked.Load() - 20; n > most {
			t.Errorf("%d lists were built although none was read", n)
		}
		many := &pb.KeepAliveRequest{}
		for i := range 1000 {
			many.LeaseIds = append(many.LeaseIds, uint64(i+1))
		}
		id := l.Call(pb.LeaseService_KeepAlive_FullMethodName, many)
		l.Open(id, 1<<20)
		elapsed.AtMost(t, 0, "a renewal", func() {
			if n := l.Ended(id); n < 1000 {
				t.Errorf("a renewal was answered with %d bytes", n)
			}
		})
		l.Open(0, 1<<30)
		for _, id := range ids {
			l.Open(id, 4<<20)
		}
		got := make(map[uint32]int)
		for ended := 0; ended < calls; {
			id, n, end := l.Next()
			if got[id] += n; end {
				ended++
			}
		}
		for _, id := range ids {
			if got[id] < maxPageBytes/2 {
				t.Errorf("a list has %d bytes", got[id])
			}
		}
		if n := asked.Load() - 20; n != calls {
			t.Errorf("%d lists of %d", n, calls)
		}
		r.checkIdle(t)
	})
}

// TestUnreadRenewalsAreLimited checks that a large renewal waits while the response to the previous
// one is unread. Small renewals and other clients do not wait.
func TestUnreadRenewalsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var renewals atomic.Int64
		r := serve(t, Config{Manager: &manager{keep: func(ids []lease.ID) ([]lease.KeepAlive, error) {
			renewals.Add(1)
			return make([]lease.KeepAlive, len(ids)), nil
		}}})
		largest := &pb.KeepAliveRequest{LeaseIds: make([]uint64, maxKeepAlive)}
		l := r.dialRaw(t, http2test.Lazy())
		for range 20 {
			l.Call(pb.LeaseService_KeepAlive_FullMethodName, largest)
		}
		synctest.Wait()
		if n := renewals.Load(); n != 1 {
			t.Errorf("%d renewals were made, and none was read", n)
		}
		small := l.Call(pb.LeaseService_KeepAlive_FullMethodName, &pb.KeepAliveRequest{LeaseIds: make([]uint64, smallRenewal)})
		l.Open(small, 1<<20)
		elapsed.AtMost(t, 0, "a small renewal", func() { l.Ended(small) })
		elapsed.AtMost(t, 0, "another client's renewals", func() {
			for range 3 {
				if _, err := r.leases().KeepAlive(callContext(t), largest); err != nil {
					t.Errorf("another client: %v", err)
				}
			}
		})
		l.Close()
		r.checkIdle(t)
	})
}

// TestSlowReaderIsClosed checks that a connection is closed when its client reads nothing for
// readTimeout, but not while it reads slowly.
func TestSlowReaderIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := largeListManager()
		var evicted atomic.Int64
		r := serve(t, Config{Manager: m, Refused: func(reason string) {
			if reason == ReasonSlowReader {
				evicted.Add(1)
			}
		}})
		l := r.dialRaw(t, http2test.Lazy())
		id := l.Call(pb.LockService_List_FullMethodName, &pb.ListRequest{PageSize: 1000})
		for range 10 {
			time.Sleep(readTimeout / 2)
			l.Open(id, 10)
		}
		if evicted.Load() != 0 {
			t.Error("a client that reads was disconnected")
		}
		time.Sleep(readTimeout + 2*time.Second)
		if n := evicted.Load(); n != 1 {
			t.Errorf("%d connections were closed", n)
		}
		r.checkIdle(t)
	})
}

// TestUnreadListDoesNotBlockForever checks that, behind a proxy, other clients' traffic does not
// mask a stalled response that blocks their reads.
func TestUnreadListDoesNotBlockForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := largeListManager()
		r, evicted := serveLimited(t, Config{Manager: m}, limits.Config{})
		l := r.dialRaw(t, http2test.Lazy())
		l.Call(pb.LockService_List_FullMethodName, &pb.ListRequest{PageSize: 1000})
		read := l.Call(pb.LockService_List_FullMethodName, &pb.ListRequest{PageSize: 1000})
		for range 4 {
			l.Open(read, 10)
			time.Sleep(readTimeout / 3)
		}
		if len(evicted) != 1 {
			t.Error("the connection is still open")
		}
	})
}

// TestLaggingWatchIsLimited checks that an unread watch uses little memory, however small its
// messages are.
func TestLaggingWatchIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManagerWith(t, lease.Bounds{})})
		r.dialRaw(t, http2test.Lazy()).Call(pb.LockService_Watch_FullMethodName, &pb.WatchRequest{})
		for i := range 500 {
			synctest.Wait()
			if _, err := r.locks().Acquire(callContext(t), benchAcquire(i)); err != nil {
				t.Fatal(err)
			}
		}
		if n := r.limiter.Bytes(); n == 0 || n > 64<<10 {
			t.Errorf("%d bytes wait", n)
		}
	})
}

// TestTotalUnreadResponsesAreLimited checks that when memory runs out, the connections with the
// most unread responses are closed immediately and others are still served.
func TestTotalUnreadResponsesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 8 << 20
		m, _ := largeListManager()
		r, evicted := serveLimited(t, Config{Manager: m}, limits.Config{TotalBytes: total})
		for range 4 {
			l := r.dialRaw(t, http2test.Lazy())
			for range 25 {
				l.Call(pb.LockService_List_FullMethodName, &pb.ListRequest{PageSize: 1000})
			}
			synctest.Wait()
		}
		if len(evicted) != 2 || <-evicted != limits.SlowReader || r.limiter.Bytes() > total {
			t.Errorf("%d connections were closed, and %d bytes are buffered", len(evicted), r.limiter.Bytes())
		}
		if _, err := r.locks().List(callContext(t), &pb.ListRequest{}); err != nil {
			t.Errorf("another client: %v", err)
		}
	})
}
