package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// firstBuild has the requests of the first build, with the highest number of a field.
var firstBuild = map[string]protoreflect.FieldNumber{
	"AbandonRequest": 2, "AcquireRequest": 13, "AddMemberRequest": 3, "BackupRequest": 0, "CheckTokenRequest": 2,
	"ForceReleaseRequest": 3, "GetLeaseRequest": 2, "GetRequest": 2, "GrantRequest": 4, "KeepAliveRequest": 1,
	"ListLeasesRequest": 3, "ListRequest": 4, "PromoteMemberRequest": 1, "ReleaseRequest": 3, "RemoveMemberRequest": 1,
	"RevokeRequest": 2, "StatusRequest": 0, "TransferLeadershipRequest": 1, "WatchRequest": 2, "MultiplexRequest": 1,
}

// TestEachNewFieldHasADecision: what the first build of the server ignores is sent only
// where that does no harm.
func TestEachNewFieldHasADecision(t *testing.T) {
	decided := maps.Clone(newer)
	check := func(key string, req proto.Message) {
		need, ok := decided[key]
		if !ok {
			t.Errorf("%s: may an older server ignore it? Add it to newer", key)
		}
		delete(decided, key)
		want := ""
		if need.level > 0 {
			want = key
		}
		if got := newest(req); got != want {
			t.Errorf("%s: newest returns %q", key, got)
		}
	}
	for _, file := range []protoreflect.FileDescriptor{pb.File_distlock_v1_distlock_proto, pb.File_distlock_v1_stream_proto} {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				in := methods.Get(j).Input()
				known, ok := firstBuild[string(in.Name())]
				if !ok {
					check(string(in.Name()), example(t, in))
					continue
				}
				for k := range in.Fields().Len() {
					if field := in.Fields().Get(k); field.Number() > known {
						req := example(t, in)
						fill(req.ProtoReflect(), field)
						check(string(in.Name())+"."+string(field.Name()), req)
					}
				}
			}
		}
	}
	for key := range decided {
		t.Errorf("%s is not in the API", key)
	}
}

func example(t *testing.T, d protoreflect.MessageDescriptor) proto.Message {
	for _, m := range []proto.Message{
		&pb.AbandonRequest{}, &pb.AcquireRequest{}, &pb.HealthRequest{}, &pb.KeepAliveRequest{}, &pb.ListRequest{},
		&pb.RecallRequest{}, &pb.ReleaseRequest{}, &pb.SetMetadataRequest{}, &pb.WhoAmIRequest{},
	} {
		if m.ProtoReflect().Descriptor() == d {
			return m
		}
	}
	t.Fatalf("%s: add it here", d.Name())
	return nil
}

// fill sets a field to something other than its default.
func fill(m protoreflect.Message, field protoreflect.FieldDescriptor) {
	value := map[protoreflect.Kind]any{
		protoreflect.Uint32Kind: uint32(2), protoreflect.Uint64Kind: uint64(2), protoreflect.BoolKind: true, protoreflect.StringKind: "x",
	}[field.Kind()]
	if field.IsList() {
		m.Mutable(field).List().Append(protoreflect.ValueOf(value))
		return
	}
	m.Set(field, protoreflect.ValueOf(value))
}

// stub is a server at a level that counts its calls, and grants every lock.
type stub struct {
	pb.UnimplementedLockServiceServer
	pb.UnimplementedClusterServiceServer
	level uint32
	low   func() bool // refuses permits

	mu    sync.Mutex
	calls map[string]int
}

func (s *stub) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Level: s.level}, nil
}

func (s *stub) Acquire(_ context.Context, r *pb.AcquireRequest) (*pb.AcquireResponse, error) {
	if s.low != nil && r.GetPermits() > 1 && s.low() {
		refusal, _ := status.New(codes.Unavailable, "permits need level 6").WithDetails(&errdetails.ErrorInfo{Reason: levelTooLow})
		return nil, refusal.Err()
	}
	return &pb.AcquireResponse{Hold: &pb.Hold{
		Token: 1, LeaseId: 1, Ttl: durationpb.New(time.Minute), Locks: []*pb.HeldLock{{Name: r.GetNames()[0], Floor: 1}}, RequestId: r.GetRequestId(),
	}}, nil
}

func (s *stub) Release(context.Context, *pb.ReleaseRequest) (*pb.ReleaseResponse, error) {
	return &pb.ReleaseResponse{}, nil
}

func (s *stub) Abandon(context.Context, *pb.AbandonRequest) (*pb.AbandonResponse, error) {
	return &pb.AbandonResponse{}, nil
}

func (s *stub) List(context.Context, *pb.ListRequest) (*pb.ListResponse, error) {
	return &pb.ListResponse{Locks: []*pb.Lock{{Name: "somebody's"}}}, nil
}

func (s *stub) Recall(context.Context, *pb.RecallRequest) (*pb.RecallResponse, error) {
	return &pb.RecallResponse{}, nil
}

// serve serves until the returned function is called.
func (s *stub) serve(t *testing.T, address string) (stop func()) {
	t.Helper()
	s.calls = make(map[string]int)
	l, err := memnet.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		s.mu.Lock()
		s.calls[info.FullMethod[strings.LastIndex(info.FullMethod, "/")+1:]]++
		s.mu.Unlock()
		return handler(ctx, req)
	}))
	pb.RegisterLockServiceServer(server, s)
	pb.RegisterClusterServiceServer(server, s)
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	return func() {
		server.Stop()
		<-ended
	}
}

// called returns which methods were called since the last time.
func (s *stub) called() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer clear(s.calls)
	var list []string
	for method, n := range s.calls {
		for range n {
			list = append(list, method)
		}
	}
	slices.Sort(list)
	return list
}

func dialStub(t *testing.T, endpoints []string, opts ...Option) *Client {
	t.Helper()
	c, err := New(endpoints, append([]Option{WithDialOptions(grpc.WithContextDialer(memnet.Dial))}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestTheFirstBuildIsAskedNothingNew: it would ignore the field, and report success. The
// client asks each connection once for the server's level, and only when it matters.
func TestTheFirstBuildIsAskedNothingNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := &stub{}
		at := memnet.Address()
		stop := old.serve(t, at)
		c := dialStub(t, []string{at})
		expect := func(s *stub, want ...string) {
			t.Helper()
			if got := s.called(); !slices.Equal(got, want) {
				t.Errorf("the server was asked %q, not %q", got, want)
			}
		}
		l, err := c.Acquire(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		expect(old, "Acquire")
		synctest.Wait() // gRPC reports a connection as ready only after it has begun to use it
		list := func(opt ListOption) (err error) {
			for _, err = range c.List(t.Context(), "", opt) {
			}
			return err
		}
		asked := []string{"Status"}
		for what, do := range map[string]func() error{
			"permits":             func() error { _, err := c.Acquire(t.Context(), "b", Limit(8), Permits(5)); return err },
			"recalls":             func() error { _, err := c.Acquire(t.Context(), "b", Replace(RecallRequest{})); return err },
			"recalls ":            func() error { return c.Recall(t.Context(), "a", RecallRequest{}) },
			"changes of metadata": func() error { return l.SetValue(t.Context(), "1") },
			"lists by owner":      func() error { return list(Owner("ann")) },
			"lists by principal":  func() error { return list(Principal("cert:ann")) },
		} {
			if err := do(); !errors.Is(err, ErrLevelTooLow) || !strings.Contains(err.Error(), strings.TrimSpace(what)) {
				t.Errorf("%s: %v", what, err)
			}
			expect(old, asked...)
			asked = nil
		}
		// The lock is given back, though not to whom it was meant for.
		if err := l.HandOver(t.Context(), 2); !errors.Is(err, ErrLevelTooLow) || !strings.Contains(err.Error(), "hand-overs") {
			t.Error(err)
		}
		expect(old, "Release")

		// The next connection may be to another build, and the one after it too.
		stop()
		current := &stub{level: 7}
		synctest.Wait() // until the client has noticed
		stop = current.serve(t, at)
		if _, err := c.Acquire(t.Context(), "b", Limit(8), Permits(5)); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if err := c.Recall(t.Context(), "a", RecallRequest{Token: 1}); err != nil {
			t.Error(err)
		}
		expect(current, "Acquire", "Recall", "Status")
		stop()
		synctest.Wait()
		stop = old.serve(t, at)
		defer stop()
		if err := c.Recall(t.Context(), "a", RecallRequest{Token: 1}); !errors.Is(err, ErrLevelTooLow) {
			t.Error(err)
		}
		expect(old, "Status")
	})
}

// TestAnotherMemberIsNewer: in a cluster that is being upgraded each connection counts.
func TestAnotherMemberIsNewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, current := &stub{}, &stub{level: 7}
		endpoints := []string{memnet.Address(), memnet.Address()}
		defer old.serve(t, endpoints[0])()
		defer current.serve(t, endpoints[1])()
		c := dialStub(t, endpoints)
		if _, err := c.Acquire(t.Context(), "a", Limit(8), Permits(5)); err != nil {
			t.Fatal(err)
		}
		if got := append(old.called(), current.called()...); !slices.Equal(got, []string{"Status", "Acquire", "Status"}) {
			t.Error(got)
		}
	})
}

// TestTheLevelRises: for a moment a new cluster refuses what its members may not know. While
// a member of an older build keeps the level down, the caller gets the error: after the call
// timeout, also if it would wait for the lock for ever.
func TestTheLevelRises(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		rises := time.Second
		s := &stub{level: 1, low: func() bool { return time.Since(began) < rises }}
		at := memnet.Address()
		defer s.serve(t, at)()
		c := dialStub(t, []string{at})
		if _, err := c.TryAcquire(t.Context(), "a", Limit(8), Permits(5)); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		rises = time.Hour
		for _, bound := range []time.Duration{0, 3 * time.Second} {
			ctx, want := t.Context(), 10*time.Second
			if bound > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, bound)
				defer cancel()
				want = bound
			}
			asked := time.Now()
			_, err := c.Acquire(ctx, "b", Limit(8), Permits(5))
			if took := time.Since(asked); !errors.Is(err, ErrLevelTooLow) || took < want*9/10 || took > want+time.Second {
				t.Errorf("after %v, not %v: %v", took, want, err)
			}
		}
	})
}
