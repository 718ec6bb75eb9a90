package transport

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// serveLimited serves with the given limits instead of the usual ones, and reports each
// connection that it closes.
func serveLimited(t *testing.T, cfg Config, l limits.Config) (*rig, <-chan limits.Reason) {
	evicted := make(chan limits.Reason, 100)
	return serveWith(t, cfg, func(s *Server) {
		s.limiter = limits.New(limits.Config{
			Calls: cmp.Or(l.Calls, 100_000), RequestBytes: cmp.Or(l.RequestBytes, maxRequestBytes), TotalBytes: cmp.Or(l.TotalBytes, maxBufferedBytes),
			ReadTimeout: readTimeout, Closed: func(_ *limits.Conn, why limits.Reason) { evicted <- why },
		})
	}), evicted
}

// checkIdle checks that the limiter counts no calls and no bytes.
func (r *rig) checkIdle(t *testing.T) {
	t.Helper()
	synctest.Wait()
	if calls, bytes := r.limiter.Calls(), r.limiter.Bytes(); calls != 0 || bytes != 0 {
		t.Errorf("%d calls and %d bytes are still counted", calls, bytes)
	}
}

// TestCallLimit checks that an excess call is rejected immediately, unless it is a renewal, a
// release, or forwarded by another member. Calls are admitted again once others finish.
func TestCallLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t), MaxCalls: 3})
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		served := make(chan error, 1)
		go func() { served <- r.ServePeers(l) }()
		defer func() {
			l.Close()
			<-served
		}()
		ctx, cancel := context.WithCancel(t.Context())
		for range 3 {
			w, err := r.locks().Watch(ctx, &pb.WatchRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := w.Recv(); err != nil {
				t.Fatal(err)
			}
		}
		get := func() error {
			_, err := r.locks().Get(callContext(t), &pb.GetRequest{Name: "a"})
			return err
		}
		elapsed.AtMost(t, 0, "rejecting a call", func() {
			if err := get(); status.Code(err) != codes.ResourceExhausted || reasonOf(err) != ReasonExhausted {
				t.Errorf("one more: %v", err)
			}
		})
		if _, err := r.leases().KeepAlive(callContext(t), &pb.KeepAliveRequest{LeaseIds: []uint64{1}}); err != nil {
			t.Errorf("a renewal: %v", err)
		}
		if _, err := r.locks().Release(callContext(t), &pb.ReleaseRequest{LeaseId: 1, Token: 1}); status.Code(err) == codes.ResourceExhausted {
			t.Errorf("a release: %v", err)
		}
		peer := dial(t, l.Addr().String())
		defer peer.Close()
		if _, err := pb.NewLockServiceClient(peer).Get(callContext(t), &pb.GetRequest{Name: "a"}); err != nil {
			t.Errorf("forwarded: %v", err)
		}
		cancel()
		eventually(t, "calls are admitted again", func() bool { return get() == nil })
	})
}

// TestIdleCallsAreLimited checks that a call counts from its headers until its response is sent,
// even if it is exempt from rejection. Only the connection with far too many calls is closed.
func TestIdleCallsAreLimited(t *testing.T) {
	for name, start := range map[string]func(*http2test.Conn){
		"unread responses": func(c *http2test.Conn) {
			c.Call(healthpb.Health_Check_FullMethodName, &healthpb.HealthCheckRequest{})
		},
		"missing requests": func(c *http2test.Conn) { c.Begin(pb.LeaseService_KeepAlive_FullMethodName) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const most = 100
				r, evicted := serveLimited(t, Config{Manager: startManager(t)}, limits.Config{Calls: most})
				few := r.dialRaw(t, http2test.Lazy())
				id := few.Call(healthpb.Health_Check_FullMethodName, &healthpb.HealthCheckRequest{})
				many := r.dialRaw(t, http2test.Lazy())
				for range 2 * most {
					start(many)
				}
				synctest.Wait()
				if n := r.Load().Calls; n != 2*most+1 {
					t.Errorf("%d calls are counted", n)
				}
				if why := <-evicted; why != limits.SilentCalls {
					t.Errorf("closed for %s", why)
				}
				many.Cut()
				few.Open(id, 1<<20)
				few.Ended(id)
				r.checkIdle(t)
			})
		})
	}
}

// TestFloodDoesNotStarveOthers checks that other clients still get their share when one client
// uses up the call limit.
func TestFloodDoesNotStarveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 128
		r := serve(t, Config{Manager: startManagerWith(t, lease.Bounds{}), MaxCalls: most})
		ctx, cancel := context.WithCancel(callContext(t))
		defer cancel()
		if _, err := r.locks().Acquire(ctx, benchAcquire(1)); err != nil {
			t.Fatal(err)
		}
		waits := dial(t, r.address)
		defer waits.Close()
		refused := make(chan error, 2*most)
		for range 2 * most {
			go func() {
				_, err := pb.NewLockServiceClient(waits).Acquire(ctx, benchAcquire(1))
				refused <- err
			}()
		}
		if err := <-refused; status.Code(err) != codes.ResourceExhausted {
			t.Fatalf("one of too many waits: %v", err)
		}
		synctest.Wait()
		if _, err := r.locks().Get(callContext(t), &pb.GetRequest{Name: "a"}); err != nil {
			t.Errorf("another client: %v", err)
		}
	})
}

// TestFinishedCallsAreNotCounted covers every way in which a call can end while its connection
// stays open.
func TestFinishedCallsAreNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t), MaxStreams: 40})
		held, err := r.locks().Acquire(callContext(t), benchAcquire(1))
		if err != nil {
			t.Fatal(err)
		}
		c := r.dialRaw(t)
		go func() {
			for {
				if _, err := c.ReadFrame(); err != nil {
					return
				}
			}
		}()
		rng := rand.New(rand.NewPCG(5, 6))
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		var open []uint32
		for range 4000 {
			if len(open) > 0 && rng.IntN(2) == 0 {
				check(c.WriteRSTStream(open[0], http2.ErrCodeCancel))
				open = open[1:]
			}
			switch rng.IntN(8) {
			case 0: // answered
				c.Call(healthpb.Health_Check_FullMethodName, &healthpb.HealthCheckRequest{})
			case 1: // waits until it is canceled
				open = append(open, c.Call(pb.LockService_Acquire_FullMethodName, benchAcquire(1)))
			case 2: // waits until its deadline
				id, err := c.Begin(pb.LockService_Acquire_FullMethodName, "grpc-timeout", "2m")
				check(err)
				data, err := http2test.Message(benchAcquire(1))
				check(err)
				check(c.WriteData(id, true, data))
			case 3: // an incomplete request, until its deadline
				id, err := c.Begin(pb.LockService_Acquire_FullMethodName, "grpc-timeout", "2m")
				check(err)
				check(c.WriteData(id, false, []byte{0, 0, 0, 0, 200, 1, 2}))
			case 4: // an incomplete request that is ended
				id, err := c.Begin(pb.LockService_Acquire_FullMethodName)
				check(err)
				check(c.WriteData(id, true, []byte{0, 0, 0, 0, 200, 1, 2}))
			case 5: // an incomplete request, until it is canceled
				id, err := c.Begin(pb.LockService_Acquire_FullMethodName)
				check(err)
				check(c.WriteData(id, false, []byte{0, 0, 0}))
				open = append(open, id)
			case 6: // too large, so rejected before it arrives
				id, err := c.Begin(pb.LockService_Acquire_FullMethodName)
				check(err)
				check(c.WriteData(id, false, []byte{0, 10, 0, 0, 0, 1}))
			case 7: // not a gRPC call
				_, err := c.Begin("/no/method", "content-type", "text/plain")
				check(err)
			}
		}
		for _, id := range open {
			check(c.WriteRSTStream(id, http2.ErrCodeCancel))
		}
		time.Sleep(time.Second) // past the deadlines
		r.checkIdle(t)
		if _, err := r.locks().Release(callContext(t), &pb.ReleaseRequest{LeaseId: held.GetHold().GetLeaseId(), Token: held.GetHold().GetToken()}); err != nil {
			t.Error(err)
		}
	})
}

// TestBufferedRequestsAreLimited checks the per-connection and total limits on requests that no
// handler has consumed.
func TestBufferedRequestsAreLimited(t *testing.T) {
	const each, total, piece = 1 << 20, 4 << 20, 16 << 10
	for name, send := range map[string]func(*http2test.Conn){
		"incomplete requests": func(c *http2test.Conn) {
			id, _ := c.Begin(pb.LockService_Acquire_FullMethodName)
			c.WriteData(id, false, append([]byte{0, 0, 1, 0, 0}, make([]byte, piece-5)...))
		},
		"headers": func(c *http2test.Conn) {
			c.Begin(pb.LockService_List_FullMethodName, "x-pad", strings.Repeat("x", piece-1<<10))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, evicted := serveLimited(t, Config{Manager: startManager(t)}, limits.Config{RequestBytes: each, TotalBytes: total})
				fill := func(bytes int) *http2test.Conn {
					c := r.dialRaw(t)
					for range bytes / piece {
						send(c)
					}
					synctest.Wait()
					return c
				}
				fill(each * 5 / 4).Cut()
				if why := <-evicted; why != limits.SilentCalls {
					t.Errorf("closed for %s", why)
				}
				r.checkIdle(t)
				largest := fill(each * 7 / 8)
				for range 7 {
					fill(each / 2)
				}
				largest.Cut()
				if len(evicted) != 1 || r.limiter.Bytes() > total {
					t.Errorf("%d connections were closed, and %d bytes are buffered", len(evicted), r.limiter.Bytes())
				}
			})
		})
	}
}

// TestLongStreamsAreNotCounted checks that consumed messages stop counting, with or without
// padding, however much a stream carries over its lifetime.
func TestLongStreamsAreNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, evicted := serveLimited(t, Config{Manager: startManager(t)}, limits.Config{RequestBytes: 16 << 10})
		c := r.dialRaw(t)
		id, err := c.Begin(pb.StreamService_Multiplex_FullMethodName)
		msg, _ := http2test.Message(&pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 1, Call: &pb.Operation_Cancel{Cancel: &pb.CancelRequest{Id: 2}}}}})
		for n := 0; n < 1000 && err == nil; n++ {
			err = c.WriteDataPadded(id, false, msg, make([]byte, n%200))
			synctest.Wait()
		}
		if err != nil || len(evicted) > 0 || r.limiter.Bytes() != 0 {
			t.Errorf("%v: %d connections were closed, and %d bytes are counted", err, len(evicted), r.limiter.Bytes())
		}
	})
}

// TestRenewalsNeedNoWorker checks that unary and stream renewals succeed while all workers are busy.
func TestRenewalsNeedNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy, done := make(chan struct{}), make(chan struct{})
		m := startManager(t)
		r := serve(t, Config{Workers: 1, Manager: &blockedManager{m, busy, done}})
		listed := make(chan error, 1)
		go func() {
			_, err := r.locks().List(callContext(t), &pb.ListRequest{})
			listed <- err
		}()
		<-busy
		if _, err := r.leases().KeepAlive(callContext(t), &pb.KeepAliveRequest{LeaseIds: []uint64{1}}); err != nil {
			t.Error(err)
		}
		s, err := pb.NewStreamServiceClient(r.conn).Multiplex(callContext(t))
		if err != nil {
			t.Fatal(err)
		}
		err = s.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 1, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{1}}}}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Recv(); err != nil {
			t.Error(err)
		}
		close(done)
		if err := <-listed; err != nil {
			t.Error(err)
		}
	})
}

// blockedManager keeps a worker busy in a List call.
type blockedManager struct {
	Manager
	busy, done chan struct{}
}

func (b *blockedManager) View(ctx context.Context) (lease.View, error) {
	close(b.busy)
	<-b.done
	return b.Manager.View(ctx)
}

// TestBackupLimit checks the limit on concurrent backups, each of which holds a copy of the state.
func TestBackupLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &slowBackups{began: make(chan struct{}, 10), end: make(chan struct{})}
		r := serve(t, Config{Manager: startManager(t), Cluster: c})
		client := pb.NewClusterServiceClient(r.conn)
		var all []pb.ClusterService_BackupClient
		for range maxBackups {
			b, err := client.Backup(callContext(t), &pb.BackupRequest{})
			if err != nil {
				t.Fatal(err)
			}
			<-c.began
			all = append(all, b)
		}
		more := func() error {
			b, err := client.Backup(callContext(t), &pb.BackupRequest{})
			if err == nil {
				_, err = b.Recv()
			}
			return err
		}
		if err := more(); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("one more: %v", err)
		}
		close(c.end)
		for _, b := range all {
			if _, err := b.Recv(); err != io.EOF {
				t.Error(err)
			}
		}
		if err := more(); err != io.EOF {
			t.Errorf("when they have ended: %v", err)
		}
	})
}

// slowBackups is a cluster whose backups block until end is closed.
type slowBackups struct {
	Cluster
	began, end chan struct{}
}

func (b *slowBackups) Backup(io.Writer) error {
	b.began <- struct{}{}
	<-b.end
	return nil
}
