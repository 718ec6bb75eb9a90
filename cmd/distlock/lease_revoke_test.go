//go:build full

package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

func init() {
	// nofilters simulates a server that ignores the filters of the lease list.
	commands["nofilters"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		proxy(ts, func(_ context.Context, method string, request []byte, call func([]byte) ([]byte, error)) ([]byte, error) {
			var r pb.ListLeasesRequest
			if method == pb.LeaseService_List_FullMethodName && proto.Unmarshal(request, &r) == nil {
				r.Owner, r.Principal = "", ""
				request, _ = proto.Marshal(&r)
			}
			return call(request)
		})
	}
	// postponerevoke postpones every revocation, so that the locks remain as those of a very large lease do.
	commands["postponerevoke"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		proxy(ts, func(_ context.Context, method string, request []byte, call func([]byte) ([]byte, error)) ([]byte, error) {
			var r pb.RevokeRequest
			if method == pb.LeaseService_Revoke_FullMethodName && proto.Unmarshal(request, &r) == nil {
				r.Postpone = true
				request, _ = proto.Marshal(&r)
			}
			return call(request)
		})
	}
	// refuserevoke REASON [CLUSTER] rejects the next revocation.
	commands["refuserevoke"] = func(ts *testscript.TestScript, _ bool, args []string) {
		var done atomic.Bool
		proxy(ts, func(_ context.Context, method string, request []byte, call func([]byte) ([]byte, error)) ([]byte, error) {
			if method != pb.LeaseService_Revoke_FullMethodName || done.Swap(true) {
				return call(request)
			}
			info := &errdetails.ErrorInfo{Reason: args[0], Metadata: map[string]string{"cluster": args[len(args)-1]}}
			s, _ := status.New(reason.Code(args[0]), "refused").WithDetails(info)
			return nil, s.Err()
		})
	}
	// leak OWNER creates a lease right after the next listing of leases.
	commands["leak"] = func(ts *testscript.TestScript, _ bool, args []string) {
		var done atomic.Bool
		c, err := client.New([]string{ts.Getenv("DISTLOCK_ENDPOINTS")})
		ts.Check(err)
		ts.Defer(func() { c.Close() })
		proxy(ts, func(ctx context.Context, method string, request []byte, call func([]byte) ([]byte, error)) ([]byte, error) {
			response, err := call(request)
			if method == pb.LeaseService_List_FullMethodName && !done.Swap(true) {
				_, err = c.Admin().Grant(ctx, time.Hour, client.Owner(args[0]))
			}
			return response, err
		})
	}
}
