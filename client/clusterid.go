package client

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// cluster is a cluster that has answered this client; they are compared by pointer.
// Lease ids and tokens count from 1 in each cluster, and another one may later answer at
// the same address. So every call and stream names its cluster, a server of another one
// refuses it, and an operation with a lease id or token is never sent to another cluster.
type cluster struct {
	id string // "" until an answer reports it; guarded by connections.mu
}

const otherCluster = "OTHER_CLUSTER"

// errOtherCluster is the error of an operation on a lease or token of a cluster that has
// been replaced.
var errOtherCluster = &Error{
	Reason: otherCluster, Code: codes.FailedPrecondition,
	Message: "another cluster answers than the one that this lease or lock was in: if it is of the new one, repeat",
}

// currentCluster returns the cluster that answers now, and its id if that is known.
func (cs *connections) currentCluster() (*cluster, string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	current := cs.cluster.Load()
	return current, current.id
}

// isClusterBound reports whether an operation changes a lease or hold that it identifies by
// number. Random request ids mean the same everywhere, and a token check changes nothing.
func isClusterBound(op *pb.Operation) bool {
	switch call := op.GetCall().(type) {
	case *pb.Operation_Acquire:
		return call.Acquire.GetLeaseId() != 0
	case *pb.Operation_Grant, *pb.Operation_CheckToken:
		return false
	case *pb.Operation_ForceRelease:
		return call.ForceRelease.GetToken() != 0
	case *pb.Operation_Recall:
		return call.Recall.GetToken() != 0 || call.Recall.GetToLeaseId() != 0
	case *pb.Operation_KeepAlive:
		return len(call.KeepAlive.GetLeaseIds()) > 0
	case *pb.Operation_Abandon:
		return call.Abandon.GetLeaseId() != 0
	}
	return true
}

type clusterKey struct{}

// forCluster restricts the calls with a context to one cluster. Other calls go to
// whichever cluster answers.
func forCluster(ctx context.Context, only *cluster) context.Context {
	return context.WithValue(ctx, clusterKey{}, only)
}

// addClusterID adds the id of the target cluster to a call's metadata, if it is known.
// The ClusterService is about servers, whichever cluster they are in: its target is nil.
func (cs *connections) addClusterID(ctx context.Context, method string) (_ context.Context, target *cluster, added bool, err error) {
	if !strings.HasPrefix(method, "/distlock.v1.") || strings.HasPrefix(method, "/"+pb.ClusterService_ServiceDesc.ServiceName) {
		return ctx, nil, false, nil
	}
	target, id := cs.currentCluster()
	if only, ok := ctx.Value(clusterKey{}).(*cluster); ok && only != target {
		return nil, nil, false, errOtherCluster
	}
	if id == "" {
		return ctx, target, false, nil
	}
	return metadata.AppendToOutgoingContext(ctx, wire.ClusterKey, id), target, true, nil
}

// interceptCall names the cluster of a unary call, or learns its id from the response.
func (c *connection) interceptCall(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	token := c.pool.token.latest()
	ctx, target, added, err := c.pool.addClusterID(ctx, method)
	if err != nil {
		return err
	}
	var header metadata.MD
	if target != nil && !added {
		opts = append(slices.Clip(opts), grpc.Header(&header))
	}
	if err := invoke(ctx, method, req, reply, cc, opts...); err != nil {
		return c.handleRefusal(target, token, err)
	}
	if ids := header.Get(wire.ClusterKey); len(ids) > 0 {
		c.pool.observeCluster(target, ids[0])
	}
	return nil
}

// interceptStream names the cluster of a stream.
func (c *connection) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	token := c.pool.token.latest()
	ctx, target, _, err := c.pool.addClusterID(ctx, method)
	if err != nil {
		return nil, err
	}
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, c.handleRefusal(target, token, err)
	}
	return intercepted{stream, func(err error) error { return c.handleRefusal(target, token, err) }}, nil
}

type intercepted struct {
	grpc.ClientStream
	handle func(error) error
}

// RecvMsg implements grpc.ClientStream. It returns the error that ends the stream.
func (s intercepted) RecvMsg(m any) error { return s.handle(s.ClientStream.RecvMsg(m)) }

// handleRefusal reacts to a server that rejects a call's target cluster or its
// credentials, and returns the error of the call. token is the one from before the call.
func (c *connection) handleRefusal(target *cluster, token string, err error) error {
	switch status.Code(err) {
	case codes.FailedPrecondition:
		if e := toError(err); target != nil && e.Reason == otherCluster {
			c.pool.observeCluster(target, e.cluster)
		}
	case codes.Unauthenticated:
		// If the certificate has expired or the token was replaced, the call is retried on
		// a new connection or stream, which presents what the files contain now.
		e := toError(err)
		if e.Reason == "CERTIFICATE_EXPIRED" {
			c.pool.drop(c)
		} else if !c.pool.token.replaced(token) {
			return err
		}
		return status.Error(codes.Unavailable, e.Message)
	}
	return err
}

// isAuthoritative reports whether a message comes from a server that represents its
// cluster. A member that does not lead may be a leftover of an old one.
func isAuthoritative(msg *pb.MultiplexResponse) bool {
	return len(msg.GetLosses())+len(msg.GetRecalls()) > 0 || slices.ContainsFunc(msg.GetAnswers(), func(a *pb.Answer) bool {
		return a.GetFailure() == nil || definite(failed(a.GetFailure()))
	})
}

// observeCluster handles the cluster id in the response to a call that was meant for
// target. A different id means that all leases are lost: in the new cluster their ids
// belong to other clients, and must be neither renewed nor ended. An in-memory server has
// no id.
func (cs *connections) observeCluster(target *cluster, id string) {
	if id == "" {
		return
	}
	if was := cs.switchCluster(target, id); was != "" {
		cs.warn("another cluster answers", Warning{Err: &ClusterError{Was: was, Is: id}})
	}
}

// switchCluster returns the id of the cluster that it has replaced; "" for none.
func (cs *connections) switchCluster(target *cluster, id string) (was string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.cluster.Load() != target { // the call is older than the last switch
		return ""
	}
	if target.id == "" || target.id == id {
		target.id = id
		return ""
	}
	cs.events.clusterChanged(func() { cs.cluster.Store(&cluster{id}) })
	for _, c := range cs.conns {
		if c == nil {
			continue
		}
		if s := c.stream.Load(); s != nil {
			s.cancel() // the next operation opens one for the new cluster
		}
	}
	return target.id
}
