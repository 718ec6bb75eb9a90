package client

import (
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// cluster is one that has answered this client. Leases and tokens count from 1 in each, so
// that their numbers mean something else in another one, which may answer at the same
// address later. Every call and stream names the cluster that it is for, and a server of
// another one refuses it. What names a lease or token is never sent to another cluster.
type cluster struct {
	id string // "" until an answer has told it; the client's mutex guards it
}

const otherCluster = "OTHER_CLUSTER"

// errElsewhere is the error of what would name a lease or token of a cluster that does not
// answer any more.
var errElsewhere = &Error{
	Reason: otherCluster, Code: codes.FailedPrecondition,
	Message: "another cluster answers than the one that this lease or lock was in: if it is of the new one, repeat",
}

// present returns the cluster that answers now, as far as is known.
func (c *Client) present() *cluster {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cluster
}

// numbered reports whether an operation does something to a lease or token by its number.
// Random request ids mean the same everywhere, and a check of a token changes nothing.
func numbered(op *pb.Operation) bool {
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

// clusterKey is the key of the cluster that a call is for, in its context; without it a call
// is for whichever answers.
type clusterKey struct{}

func forCluster(ctx context.Context, of *cluster) context.Context {
	return context.WithValue(ctx, clusterKey{}, of)
}

// naming names the cluster that a call is for. What the ClusterService tells is about
// servers, and for whichever answers: then of is nil.
func (c *Client) naming(ctx context.Context, method string) (out context.Context, of *cluster, named bool, err error) {
	if !strings.HasPrefix(method, "/distlock.v1.") || strings.HasPrefix(method, "/"+pb.ClusterService_ServiceDesc.ServiceName) {
		return ctx, nil, false, nil
	}
	c.mu.Lock()
	of = c.cluster
	id := of.id
	c.mu.Unlock()
	if only, ok := ctx.Value(clusterKey{}).(*cluster); ok && only != of {
		return nil, nil, false, errElsewhere
	}
	if id == "" {
		return ctx, of, false, nil
	}
	return metadata.AppendToOutgoingContext(ctx, wire.ClusterKey, id), of, true, nil
}

// refused hears of the other cluster when a server refuses a call for that reason.
func (c *Client) refused(of *cluster, err error) error {
	if err != nil && of != nil && status.Code(err) == codes.FailedPrecondition {
		if e := toError(err); e.Reason == otherCluster {
			c.hear(of, e.cluster)
		}
	}
	return err
}

// speaks reports whether a message is of a server that speaks for its cluster: a member that
// does not lead may be what is left of an old one.
func speaks(msg *pb.MultiplexResponse) bool {
	return len(msg.GetLosses())+len(msg.GetRecalls()) > 0 || slices.ContainsFunc(msg.GetAnswers(), func(a *pb.Answer) bool {
		return a.GetFailure() == nil || definite(failed(a.GetFailure()))
	})
}

// hear handles the id of the cluster that has answered what was for another, or for
// whichever answers. When it is another one than before, it warns, and all leases are lost:
// their numbers are other clients' leases there, which must neither be renewed nor ended. A
// server that keeps nothing on disk has no id.
func (c *Client) hear(of *cluster, id string) {
	if id == "" {
		return
	}
	c.mu.Lock()
	if c.cluster != of { // it answers what was asked before another cluster answered
		c.mu.Unlock()
		return
	}
	was := of.id
	if was == "" || was == id {
		of.id = id
		c.mu.Unlock()
		return
	}
	c.cluster = &cluster{id}
	for _, s := range slices.AppendSeq(slices.Collect(maps.Values(c.sessions)), maps.Keys(c.lefts)) {
		s.gone = true
		c.end(s, &LostError{Cause: CauseExpired, LeaseID: s.id})
	}
	c.unsettled = nil
	for conn, s := range c.streams { // the next operation gets one for the new cluster
		delete(c.streams, conn)
		s.cancel()
	}
	c.mu.Unlock()
	err := &ClusterError{Was: was, Is: id}
	c.warns("another cluster answers", Warning{Err: err})
}
