//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// lockState models a lock as the holder's token and the last token granted.
type lockState struct{ holder, last uint64 }

type lockOp struct {
	kind  string // "acquire", "release", "get", "check"
	key   string
	token uint64 // for release and check
}

type lockResult struct {
	ok    bool   // granted, released, live
	token uint64 // granted, or read
}

// lockModel specifies a linearizable lock service. Leases outlast the test, so nothing expires.
var lockModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		var keys []string
		for _, op := range history {
			key := op.Input.(lockOp).key
			if byKey[key] == nil {
				keys = append(keys, key)
			}
			byKey[key] = append(byKey[key], op)
		}
		var list [][]porcupine.Operation
		for _, key := range keys {
			list = append(list, byKey[key])
		}
		return list
	},
	Init: func() any { return lockState{} },
	Step: func(state, input, output any) (bool, any) {
		s, in, out := state.(lockState), input.(lockOp), output.(lockResult)
		switch in.kind {
		case "acquire":
			if !out.ok {
				return s.holder != 0, s
			}
			return s.holder == 0 && out.token > s.last, lockState{out.token, out.token}
		case "release":
			return s.holder == in.token, lockState{0, s.last}
		case "get":
			return s.holder == out.token, s
		default: // check
			return out.ok == (s.holder == in.token), s
		}
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
	DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
}

// TestModelRejectsInvalidHistories checks the model against known good and bad histories.
func TestModelRejectsInvalidHistories(t *testing.T) {
	op := func(call, ret int64, kind string, token uint64, ok bool, got uint64) porcupine.Operation {
		return porcupine.Operation{Call: call, Return: ret, Input: lockOp{kind, "a", token}, Output: lockResult{ok, got}}
	}
	for name, c := range map[string]struct {
		good    bool
		history []porcupine.Operation
	}{
		"in turn":                 {true, []porcupine.Operation{op(1, 2, "acquire", 0, true, 1), op(3, 4, "release", 1, true, 0), op(5, 6, "acquire", 0, true, 2)}},
		"two holders":             {false, []porcupine.Operation{op(1, 2, "acquire", 0, true, 1), op(3, 4, "acquire", 0, true, 2)}},
		"token decreases":         {false, []porcupine.Operation{op(1, 2, "acquire", 0, true, 5), op(3, 4, "release", 5, true, 0), op(5, 6, "acquire", 0, true, 4)}},
		"a stale read":            {false, []porcupine.Operation{op(1, 2, "acquire", 0, true, 1), op(3, 4, "get", 0, false, 0)}},
		"a concurrent read":       {true, []porcupine.Operation{op(1, 4, "acquire", 0, true, 1), op(2, 3, "get", 0, false, 0)}},
		"free lock refused":       {false, []porcupine.Operation{op(1, 2, "acquire", 0, false, 0)}},
		"live after its release":  {false, []porcupine.Operation{op(1, 2, "acquire", 0, true, 1), op(3, 4, "release", 1, true, 0), op(5, 6, "check", 1, true, 0)}},
		"acknowledged grant lost": {false, []porcupine.Operation{op(1, 2, "acquire", 0, true, 1), op(3, 4, "get", 0, true, 0)}},
	} {
		if got := porcupine.CheckOperations(lockModel, c.history); got != c.good {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// linearWorkload has callers acquire, release and read locks whose leases never expire. There must
// be an order in which a single lock service would have returned the same responses. Half of the
// callers make unary calls, and the rest share streams.
type linearWorkload struct {
	t        *testing.T
	begin    time.Time
	ended    atomic.Bool
	requests atomic.Uint64
	callers  sync.WaitGroup

	mu      sync.Mutex
	history []porcupine.Operation
}

func startLinear(t *testing.T, endpoints []string, seed uint64) workload {
	keys, callers := 2, 4
	if explore.Long() {
		keys, callers = 4, 8
	}
	l := &linearWorkload{t: t, begin: time.Now()}
	for key := range keys {
		var lines []*endpointConn
		for _, e := range endpoints {
			line := newEndpointConn(l.t, e)
			t.Cleanup(line.close)
			lines = append(lines, line)
		}
		for n := range callers {
			rng := rand.New(rand.NewPCG(seed, uint64(key*callers+n)))
			l.callers.Go(func() { l.caller(t.Context(), rng, key*callers+n, fmt.Sprint("linear/", key), lines, n%2 == 1) })
		}
	}
	t.Cleanup(l.callers.Wait)
	return workload{name: "linearizable calls", progress: l.progress, finish: l.finish}
}

func (l *linearWorkload) progress() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.history)
}

// finish stops the callers and checks that the history is linearizable.
func (l *linearWorkload) finish() {
	l.ended.Store(true)
	l.callers.Wait()
	if l.t.Failed() {
		return
	}
	if got := porcupine.CheckOperationsTimeout(lockModel, l.history, process.WaitLimit()); got != porcupine.Ok { // Unknown is a failure too
		l.t.Errorf("%d calls are not linearizable: %v", len(l.history), got)
	}
}

// endpointConn is the connection and stream that one lock's callers share to reach one endpoint.
type endpointConn struct {
	pb.LockServiceClient
	conn *grpc.ClientConn

	mu      sync.Mutex
	stream  grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]
	end     context.CancelFunc // cancels the stream
	last    uint64             // last operation ID
	waiting map[uint64]chan *pb.Answer
	group   sync.WaitGroup
}

func newEndpointConn(t *testing.T, endpoint string) *endpointConn {
	conn := process.Connect(t, endpoint)
	return &endpointConn{LockServiceClient: pb.NewLockServiceClient(conn), conn: conn}
}

func (l *endpointConn) close() {
	l.conn.Close()
	l.group.Wait()
}

// do runs an operation on the stream, and returns its failure as the error that
// a unary call would return.
func (l *endpointConn) do(ctx context.Context, op *pb.Operation) (*pb.Answer, error) {
	answer := make(chan *pb.Answer, 1)
	l.mu.Lock()
	if l.stream == nil {
		of, end := context.WithCancel(context.Background())
		stream, err := pb.NewStreamServiceClient(l.conn).Multiplex(of)
		if err != nil {
			end()
			l.mu.Unlock()
			return nil, err
		}
		l.stream, l.end, l.waiting = stream, end, map[uint64]chan *pb.Answer{}
		l.group.Go(func() { l.listen(stream) })
	}
	l.last++
	op.Id = l.last
	l.waiting[op.Id] = answer
	l.stream.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{op}}) // on error the stream fails, and listen unblocks the caller
	l.mu.Unlock()
	select {
	case a := <-answer:
		if a == nil {
			return nil, status.Error(codes.Unavailable, "the stream ended")
		}
		if f := a.GetFailure(); f != nil {
			s, err := status.New(codes.Code(f.GetCode()), f.GetMessage()).WithDetails(&errdetails.ErrorInfo{Reason: f.GetReason()})
			if err != nil {
				return nil, err
			}
			return nil, s.Err()
		}
		return a, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *endpointConn) listen(stream grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]) {
	for {
		m, err := stream.Recv()
		l.mu.Lock()
		if err != nil {
			for _, answer := range l.waiting {
				close(answer)
			}
			l.end()
			l.stream, l.waiting = nil, nil
			l.mu.Unlock()
			return
		}
		for _, a := range m.GetAnswers() {
			if answer := l.waiting[a.GetId()]; answer != nil {
				answer <- a
				delete(l.waiting, a.GetId())
			}
		}
		l.mu.Unlock()
	}
}

// caller simulates one client that competes for a lock.
func (l *linearWorkload) caller(ctx context.Context, rng *rand.Rand, n int, key string, lines []*endpointConn, streams bool) {
	at := n % len(lines)
	// try retries a call until it gets a response, and counts the attempts.
	try := func(fn func(*endpointConn) error) (reason string, attempts int, err error) {
		for {
			attempts++
			err := fn(lines[at])
			if err == nil {
				return "", attempts, nil
			}
			for _, d := range status.Convert(err).Details() {
				if info, ok := d.(*errdetails.ErrorInfo); ok {
					reason = info.GetReason()
				}
			}
			if ctx.Err() != nil || status.Code(err) != codes.Unavailable {
				return reason, attempts, err
			}
			at = (at + 1) % len(lines)
			time.Sleep(time.Duration(5+rng.IntN(20)) * time.Millisecond)
		}
	}
	acquire := func(s *endpointConn, r *pb.AcquireRequest) (*pb.AcquireResponse, error) {
		if !streams {
			return s.Acquire(ctx, r)
		}
		a, err := s.do(ctx, &pb.Operation{Call: &pb.Operation_Acquire{Acquire: r}})
		return a.GetAcquire(), err
	}
	release := func(s *endpointConn, r *pb.ReleaseRequest) (err error) {
		if streams {
			_, err = s.do(ctx, &pb.Operation{Call: &pb.Operation_Release{Release: r}})
		} else {
			_, err = s.Release(ctx, r)
		}
		return err
	}
	check := func(s *endpointConn, r *pb.CheckTokenRequest) (*pb.CheckTokenResponse, error) {
		if !streams {
			return s.CheckToken(ctx, r)
		}
		a, err := s.do(ctx, &pb.Operation{Call: &pb.Operation_CheckToken{CheckToken: r}})
		return a.GetCheckToken(), err
	}
	add := func(call time.Time, in lockOp, out lockResult) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.history = append(l.history, porcupine.Operation{ClientId: n, Call: int64(call.Sub(l.begin)), Return: int64(time.Since(l.begin)), Input: in, Output: out})
	}
	fail := func(format string, args ...any) {
		if ctx.Err() == nil {
			l.t.Errorf(format, args...)
		}
	}
	var token, leaseID, last uint64
	for ; ctx.Err() == nil; time.Sleep(time.Duration(rng.IntN(40)) * time.Millisecond) {
		call, k := time.Now(), rng.IntN(8)
		if l.ended.Load() {
			if token == 0 {
				return
			}
			k = 0 // force a release
		}
		switch {
		case token != 0 && k < 5:
			_, _, err := try(func(s *endpointConn) error {
				return release(s, &pb.ReleaseRequest{LeaseId: leaseID, Name: key, Token: token})
			})
			if err != nil {
				fail("release of token %d: %v", token, err)
				return
			}
			add(call, lockOp{"release", key, token}, lockResult{ok: true})
			last, token = token, 0
		case token == 0 && k < 5:
			id := l.requests.Add(1)
			var g *pb.Hold
			reason, attempts, err := try(func(s *endpointConn) error {
				resp, err := acquire(s, &pb.AcquireRequest{RequestId: id, Names: []string{key}, Mode: pb.Mode_MODE_EXCLUSIVE, Ttl: durationpb.New(time.Hour)})
				g = resp.GetHold()
				return err
			})
			switch {
			case err == nil:
				token, leaseID = g.GetToken(), g.GetLeaseId()
				add(call, lockOp{"acquire", key, 0}, lockResult{true, token})
			case reason == "LOCK_HELD":
				add(call, lockOp{"acquire", key, 0}, lockResult{})
			case reason == "REQUEST_ENDED" && attempts > 1:
				// An earlier attempt was refused, and its response was lost.
			default:
				fail("acquire: %v", err)
				return
			}
		case k < 7:
			var held uint64
			if _, _, err := try(func(s *endpointConn) error {
				resp, err := s.Get(ctx, &pb.GetRequest{Name: key})
				held = 0
				for _, h := range resp.GetLock().GetHolders() {
					held = h.GetToken()
				}
				return err
			}); err != nil {
				fail("get: %v", err)
				return
			}
			add(call, lockOp{"get", key, 0}, lockResult{token: held})
		case max(token, last) != 0:
			var live bool
			if _, _, err := try(func(s *endpointConn) error {
				resp, err := check(s, &pb.CheckTokenRequest{Name: key, Token: max(token, last)})
				live = resp.GetLive()
				return err
			}); err != nil {
				fail("check: %v", err)
				return
			}
			add(call, lockOp{"check", key, max(token, last)}, lockResult{ok: live})
		}
	}
}
