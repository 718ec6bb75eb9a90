package rig

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func (r *Server) Status() *pb.StatusResponse {
	r.T.Helper()
	s, err := r.Cluster().Status(Soon(r.T), &pb.StatusRequest{})
	if err != nil {
		r.T.Fatal(err)
	}
	return s
}

// Soon returns a context for a call that should complete promptly.
func Soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func Span(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// Acquire acquires a lock with an implicit lease, without waiting.
func (r *Server) Acquire(name string, ttl time.Duration) *pb.Hold {
	r.T.Helper()
	resp, err := r.Locks().Acquire(Soon(r.T), &pb.AcquireRequest{Names: []string{name}, Ttl: Span(ttl), Owner: "holder"})
	if err != nil {
		r.T.Fatalf("acquire %s: %v", name, err)
	}
	return resp.GetHold()
}

type AcquireResult struct {
	Grant *pb.Hold
	Err   error
}

// Queue sends a request that has to wait, and returns once it is waiting. The event alone is not
// enough, because it is published before the server notifies the request's connection.
func (r *Server) Queue(ctx context.Context, locks pb.LockServiceClient, req *pb.AcquireRequest) <-chan AcquireResult {
	r.T.Helper()
	w := r.Watch(req.GetNames()[0], 0)
	done := make(chan AcquireResult, 1)
	go func() {
		resp, err := locks.Acquire(ctx, req)
		done <- AcquireResult{resp.GetHold(), err}
	}()
	w.Await(pb.Event_KIND_QUEUED)
	synctest.Wait()
	return done
}

func (r *Server) Get(name string) *pb.Lock {
	r.T.Helper()
	resp, err := r.Locks().Get(Soon(r.T), &pb.GetRequest{Name: name})
	if err != nil {
		r.T.Fatalf("get %s: %v", name, err)
	}
	return resp.GetLock()
}

func (r *Server) Live(name string, token uint64) bool {
	r.T.Helper()
	resp, err := r.Locks().CheckToken(Soon(r.T), &pb.CheckTokenRequest{Name: name, Token: token})
	if err != nil {
		r.T.Fatalf("check %s: %v", name, err)
	}
	return resp.GetLive()
}

// CheckError checks an error's code and reason, and returns its Problem detail.
func CheckError(t *testing.T, err error, code codes.Code, reason string) *pb.Problem {
	t.Helper()
	s := status.Convert(err)
	var got string
	var problem *pb.Problem
	for _, d := range s.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			got = d.GetReason()
		case *pb.Problem:
			problem = d
		}
	}
	if s.Code() != code || got != reason {
		t.Fatalf("got %v %s (%v), want %v %s", s.Code(), got, err, code, reason)
	}
	return problem
}

// CheckWaiters checks that a lock has n waiters once the server is idle.
func (r *Server) CheckWaiters(name string, n int32) {
	r.T.Helper()
	synctest.Wait()
	if got := r.Get(name).GetWaiterCount(); got != n {
		r.T.Fatalf("%s has %d waiters, not %d", name, got, n)
	}
}
