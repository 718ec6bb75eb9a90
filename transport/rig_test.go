package transport

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// manager is a Manager with the methods that a test sets; the others panic.
type manager struct {
	Manager
	acquire func(context.Context, lease.AcquireRequest) (machine.Hold, error)
	release func(context.Context, lease.ReleaseRequest) error
	grant   func(context.Context, lease.GrantLeaseRequest) (lease.LeaseInfo, error)
	lease   func(lease.ID) (lease.LeaseInfo, error)
	locks   func(ctx context.Context, after string, limit int) ([]lease.LockInfo, bool, error)
	keep    func([]lease.ID) ([]lease.KeepAlive, error)
	parties func(name string, fn func(machine.Party) bool)
}

func (m *manager) Do(ctx context.Context, op lease.Operation) (r lease.Reply, err error) {
	switch op := op.(type) {
	case *lease.AcquireRequest:
		var hold machine.Hold
		hold, err = m.acquire(ctx, *op)
		r.Hold = &hold
	case *lease.ReleaseRequest:
		err = m.release(ctx, *op)
	case *lease.GrantLeaseRequest:
		var info lease.LeaseInfo
		info, err = m.grant(ctx, *op)
		r.Lease, r.TTL = info.ID, info.Remaining
	case *lease.LeaseRequest:
		var info lease.LeaseInfo
		info, err = m.lease(op.Lease)
		r.Shown = &info
	case *lease.KeepAliveRequest:
		r.KeptAlive = &lease.KeptAlive{}
		r.KeptAlive.Leases, err = m.keep(op.Leases)
	default:
		panic(fmt.Sprintf("%T", op))
	}
	return r, err
}

func (m *manager) View(ctx context.Context) (lease.View, error) { return &view{m: m, ctx: ctx}, nil }

// view is a lease.View that lists locks with its manager's locks function.
type view struct {
	lease.View
	m   *manager
	ctx context.Context
	err error
}

func (v *view) Revision() uint64 { return 7 }

func (v *view) Select(_ lease.LockFilter, from string, limit int) (list []lease.LockInfo, last string, more bool) {
	list, more, v.err = v.m.locks(v.ctx, from, limit)
	if len(list) > 0 {
		last = list[len(list)-1].Name
	}
	return list, last, more
}

func (v *view) EachCloser(string, func(owner, principal string) bool) {}

func (v *view) EachParty(name string, fn func(machine.Party) bool) { v.m.parties(name, fn) }

func (v *view) Confirm(context.Context, []lease.LeaseInfo) error { return v.err }

func (m *manager) Status() lease.Status { return lease.Status{Leader: true, Term: 3} }

// rig is a running Server and a connection to it.
type rig struct {
	*Server
	address string
	conn    *grpc.ClientConn
}

func (r *rig) locks() pb.LockServiceClient   { return pb.NewLockServiceClient(r.conn) }
func (r *rig) leases() pb.LeaseServiceClient { return pb.NewLeaseServiceClient(r.conn) }

func serve(t *testing.T, cfg Config) *rig {
	t.Helper()
	return serveWith(t, cfg, func(*Server) {})
}

// serveWith is like serve, but lets the test modify the server before it starts.
func serveWith(t *testing.T, cfg Config, configure func(*Server)) *rig {
	t.Helper()
	if cfg.Node == nil {
		cfg.Node = func() Node { return Node{ID: "n1"} }
	}
	cfg.MaxMessageBytes = cmp.Or(cfg.MaxMessageBytes, 1<<20)
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{Server: NewServer(cfg), address: l.Addr().String()}
	configure(r.Server)
	served := make(chan error, 1)
	go func() { served <- r.Serve(l) }()
	r.conn = dial(t, r.address)
	t.Cleanup(func() {
		r.conn.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		r.Stop(ctx)
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return r
}

func dial(t *testing.T, address string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address,
		append([]grpc.DialOption{grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials())}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// dialRaw connects a raw HTTP/2 client to the server.
func (r *rig) dialRaw(t *testing.T, settings ...http2.Setting) *http2test.Conn {
	t.Helper()
	return http2test.DialOn(t, memnet.DialContext, r.address, settings...)
}

// callContext returns a context for a call that is expected to return immediately.
func callContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}
