package client

import (
	"cmp"
	"context"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Get returns a lock. It is no error if nobody holds, waits for or has declared
// it.
func (c *Client) Get(ctx context.Context, name string, opts ...ReadOption) (LockInfo, error) {
	k, _, err := c.get(ctx, name, opts)
	return k, err
}

// get also returns the revision of the answer: what has happened up to it is in
// there.
func (c *Client) get(ctx context.Context, name string, opts []ReadOption) (k LockInfo, revision uint64, err error) {
	resp, err := invoke(ctx, &c.conns, (*connection).locks, pb.LockServiceClient.Get, &pb.GetRequest{Name: name, Consistency: consistency(opts)})
	return lockInfo(resp.GetLock()), resp.GetRevision(), err
}

// List returns the locks whose names begin with prefix, in order of name. Each
// page is consistent in itself.
func (c *Client) List(ctx context.Context, prefix string, opts ...ListOption) iter.Seq2[LockInfo, error] {
	var o listOptions
	for _, opt := range opts {
		opt.list(&o)
	}
	return pages(func(token string) ([]LockInfo, string, error) {
		req := &pb.ListRequest{Prefix: prefix, PageSize: pageSize, PageToken: token, Consistency: o.consistency(), Owner: o.owner, Principal: o.principal}
		resp, err := invoke(ctx, &c.conns, (*connection).locks, pb.LockServiceClient.List, req)
		return each(resp.GetLocks(), lockInfo), resp.GetNextPageToken(), err
	})
}

const pageSize = 500

// CheckToken reports whether a token has a live hold at this moment. A resource
// that can compare tokens should do that instead: the answer is old when it
// arrives.
func (c *Client) CheckToken(ctx context.Context, name string, token fence.Token) (TokenCheck, error) {
	return c.conns.checkToken(ctx, name, token)
}

func (cs *connections) checkToken(ctx context.Context, name string, token fence.Token) (TokenCheck, error) {
	answer, err := cs.do(ctx, &pb.Operation{Call: &pb.Operation_CheckToken{
		CheckToken: &pb.CheckTokenRequest{Name: name, Token: uint64(token)},
	}})
	return tokenCheck(answer.GetCheckToken()), err
}

func tokenCheck(r *pb.CheckTokenResponse) TokenCheck {
	return TokenCheck{
		Live: r.GetLive(), CurrentToken: fence.Token(r.GetCurrentToken()),
		LastToken: fence.Token(r.GetLastToken()), Floor: fence.Token(r.GetFloor()), Recall: recall(r.GetRecall()),
	}
}

// Watch yields the events of locks whose names begin with prefix, starting at
// revision from (0: from now on), until ctx ends or the loop breaks. It resumes
// by itself after reconnects. ErrOutOfRange says that events were missed, or that
// another cluster answers: list anew. ErrUnavailable says that no server has
// answered for the time of WithCallTimeout: Watch may be called again, from the
// revision after that of the last event.
func (c *Client) Watch(ctx context.Context, prefix string, from uint64) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		at := watchPosition{revision: from}
		if from != 0 {
			_, at.cluster = c.conns.currentCluster()
		}
		for {
			var stream watching
			var err error
			stream, at, err = c.conns.watch(ctx, prefix, at)
			for err == nil {
				var resp *pb.WatchResponse
				if resp, err = stream.Recv(); err != nil {
					break
				}
				for _, e := range resp.GetEvents() {
					if !yield(event(e), nil) {
						return
					}
				}
				at.revision = resp.GetRevision() + 1
			}
			e := toError(err)
			if stream != nil && ctx.Err() == nil && (isTransport(e) || e.Code == codes.Unavailable) {
				sleep(ctx, betweenWatches)
				continue
			}
			switch {
			case stream != nil && ctx.Err() != nil:
				err = context.Cause(ctx)
			case stream != nil && err != nil:
				err = e
			}
			yield(Event{}, err)
			return
		}
	}
}

type watching = grpc.ServerStreamingClient[pb.WatchResponse]

// watchPosition is where a watch resumes. In each cluster revisions count from 1.
type watchPosition struct {
	revision uint64 // 0 for the present one
	cluster  string // its id; "" if that is not known
}

// errOtherEvents ends a watch when another cluster answers.
var errOtherEvents = &Error{
	Reason: "OUT_OF_RANGE", Code: codes.OutOfRange,
	Message: "another cluster answers than the one whose events were asked for: list, and watch from there",
}

// watch opens one stream of events, and returns the position where it begins: from, or the
// present one if from has no revision. A server that is behind refuses, and another one is
// asked.
func (cs *connections) watch(ctx context.Context, prefix string, from watchPosition) (stream watching, _ watchPosition, err error) {
	var first watchPosition // where it begins, by the first server that answered
	err = cs.call(ctx, func(bounded context.Context, conn *connection) error {
		// It shows that the server answers, and is a position to resume from in
		// case the stream breaks before its first event.
		s, err := conn.admin().Status(bounded, &pb.StatusRequest{})
		begins := watchPosition{from.revision, cmp.Or(s.GetClusterId(), from.cluster)}
		if err == nil && from.revision == 0 {
			if first.revision == 0 || first.cluster != begins.cluster {
				first = watchPosition{s.GetRevision() + 1, begins.cluster}
			}
			begins = first
		}
		if err == nil {
			stream, err = conn.locks().Watch(ctx, &pb.WatchRequest{Prefix: prefix, FromRevision: begins.revision})
		}
		if err == nil {
			_, err = stream.Recv() // comes at once, and has no events
		}
		if err != nil {
			return err
		}
		if from.cluster != "" && begins.cluster != from.cluster {
			return errOtherEvents
		}
		from = begins
		return nil
	})
	return stream, from, err
}

// betweenWatches keeps a server that ends each watch from being asked without
// end.
const betweenWatches = 50 * time.Millisecond

func consistency(opts []ReadOption) pb.Consistency {
	var o readOptions
	for _, opt := range opts {
		opt.read(&o)
	}
	return o.consistency()
}

func (o readOptions) consistency() pb.Consistency {
	if o.stale {
		return pb.Consistency_CONSISTENCY_STALE
	}
	return pb.Consistency_CONSISTENCY_UNSPECIFIED
}

// pages yields the elements of a list, page by page.
func pages[T any](page func(token string) (list []T, next string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for token := ""; ; {
			list, next, err := page(token)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, one := range list {
				if !yield(one, nil) {
					return
				}
			}
			if token = next; token == "" {
				return
			}
		}
	}
}

func each[From, To any](list []From, convert func(From) To) []To {
	out := make([]To, len(list))
	for i, one := range list {
		out[i] = convert(one)
	}
	return out
}
