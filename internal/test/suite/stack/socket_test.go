package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/server/gateway"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

const (
	socketTTL     = 10 * time.Second
	socketWait    = 2 * time.Second // in a queue; too short to need a renewal
	socketTimeout = 3 * time.Second // for a handshake or a response
)

// socketUsers is the state that all WebSocket scripts share.
type socketUsers struct {
	count  atomic.Int64
	silent sync.Map // the *socket of each request that has timed out and is still pending, and when it was sent
}

// socket is a WebSocket with one request at a time.
type socket struct {
	*websocket.Conn
	w            *world
	host, member string
}

func (w *world) openSocket(ctx context.Context, host, member string) (*socket, error) {
	ctx, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	dial := func(_ context.Context, network, address string) (net.Conn, error) { // net/http's context would outlive the request
		return w.network.Start(host).DialContext(ctx, network, address)
	}
	options := &websocket.DialOptions{HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
	conn, _, err := websocket.Dial(ctx, "ws://"+w.member(member).http.String()+gateway.SocketPath, options)
	return &socket{conn, w, host, member}, err
}

// socketAnswer has the fields of an answer that the scripts need.
type socketAnswer struct {
	ID        int
	Failure   struct{ Code codes.Code }
	Acquire   struct{ Hold socketGrant }
	KeepAlive struct{ Results []socketGrant }
	Release   *struct{}
}

// socketGrant is a hold, or the result of a renewal.
type socketGrant struct {
	Token, LeaseID uint64
	TTL            string // empty if there is no lease
}

// call returns an error unless the leader has decided the operation.
func (s *socket) call(ctx context.Context, op *pb.Operation) (*socketAnswer, error) {
	op.Id = 1
	if err := s.Write(ctx, websocket.MessageText, gateway.Marshal(&pb.MultiplexRequest{Operations: []*pb.Operation{op}})); err != nil {
		return nil, err
	}
	for {
		_, data, err := s.Read(ctx)
		if err != nil {
			return nil, err
		}
		var response struct{ Answers []socketAnswer }
		if err := json.Unmarshal(data, &response); err != nil {
			s.w.failf("SOCKET: %s sent %s: %v", s.member, data, err)
		}
		if len(response.Answers) == 0 {
			continue
		}
		answer := &response.Answers[0]
		if answer.ID == 0 || answer.Failure.Code == codes.Unavailable {
			return nil, fmt.Errorf("received %s", data)
		}
		return answer, nil
	}
}

// socketScript is a client that uses only the WebSocket.
type socketScript struct {
	w      *world
	rand   *rand.Rand
	host   string
	id     int
	socket *socket // nil until the next attempt opens one
}

// useSocket acquires, renews and releases contended locks over WebSockets, most of which a follower relays.
func (w *world) useSocket(r *rand.Rand, host string) {
	s := &socketScript{w: w, rand: r, host: host, id: 1000 + int(w.socketUsers.count.Add(1))}
	for sleep(w.ctx, between(r, 0, time.Second)) {
		s.hold(pick(r, "busy", "socket"))
	}
	if s.socket != nil {
		s.socket.CloseNow()
	}
}

// try makes one attempt. If that fails, it returns nil, and the next attempt goes to a random member.
func (s *socketScript) try(op *pb.Operation) *socketAnswer {
	w, current := s.w, s.socket
	s.socket = nil
	if current == nil {
		sleep(w.ctx, between(s.rand, 0, 300*time.Millisecond))
		var err error
		if current, err = w.openSocket(w.ctx, s.host, pick(s.rand, w.current().voters...)); err != nil {
			return nil
		}
	}
	sent, result := w.now(), make(chan *socketAnswer, 1)
	w.tasks.Go(func() {
		answer, err := current.call(w.ctx, op)
		if err != nil {
			current.CloseNow()
		}
		result <- answer
	})
	select {
	case answer := <-result:
		if answer != nil {
			s.socket = current
		}
		return answer
	case <-time.After(socketTimeout): // the socket stays open, so that socketProblem notices if it never responds
		w.socketUsers.silent.Store(current, sent)
		w.tasks.Go(func() {
			<-result
			w.socketUsers.silent.Delete(current)
			current.CloseNow()
		})
		return nil
	}
}

// acquire retries one request until it is decided. It returns the hold, if any, and when the last attempt began.
func (s *socketScript) acquire(name string, id uint64) (hold socketGrant, sent time.Duration) {
	for attempt := uint32(1); s.w.ctx.Err() == nil; attempt++ {
		sent = s.w.now()
		request := &pb.AcquireRequest{
			Names: []string{name}, Ttl: durationpb.New(socketTTL), Wait: durationpb.New(socketWait), Owner: s.host, RequestId: id, Attempt: attempt,
		}
		if answer := s.try(&pb.Operation{Call: &pb.Operation_Acquire{Acquire: request}}); answer != nil {
			return answer.Acquire.Hold, sent
		}
	}
	return socketGrant{}, 0
}

// hold acquires a lock once, renews it up to three times, and releases it.
func (s *socketScript) hold(name string) {
	w, asked, requestID := s.w, s.w.now(), 1+s.rand.Uint64N(1<<62)
	hold, sent := s.acquire(name, requestID)
	if hold.Token == 0 {
		return
	}
	token, leaseID := hold.Token, hold.LeaseID
	var deadline time.Duration
	record := func(kind invariants.Kind) {
		w.history.Add(invariants.Event{
			At: w.now(), Kind: kind, Who: s.id, Request: token, Token: token, Lease: leaseID, Locks: []string{name}, Sent: asked, Until: deadline,
		})
	}
	rely := func(grant socketGrant) {
		ttl, err := time.ParseDuration(grant.TTL)
		if err != nil {
			w.failf("SOCKET: the TTL of lease %d is invalid: %v", leaseID, err)
		}
		w.recordRenewal(leaseID, sent, ttl)
		if deadline = sent + ttl - ttl/6; w.now() < deadline {
			record(invariants.Believes)
		}
	}
	record(invariants.Acquired)
	rely(hold)
	for renewals := s.rand.IntN(4); renewals > 0 && w.now() < deadline && w.ctx.Err() == nil; {
		sent = w.now()
		answer := s.try(&pb.Operation{Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{leaseID}}}})
		if answer == nil {
			continue
		}
		results := answer.KeepAlive.Results
		if len(results) == 0 || results[0].TTL == "" {
			break
		}
		rely(results[0])
		renewals--
		sleep(w.ctx, between(s.rand, 0, socketTTL/3))
	}
	record(invariants.Doubts)
	var answer *socketAnswer
	for answer == nil && w.ctx.Err() == nil {
		answer = s.try(&pb.Operation{Call: &pb.Operation_Release{Release: &pb.ReleaseRequest{Token: token, LeaseId: leaseID, RequestId: requestID}}})
	}
	if answer != nil && answer.Release != nil {
		record(invariants.Released)
	}
}

// socketProblem returns "" if the sockets work at those of the given voters that reach the leader; nil means all.
// It advances the world by up to socketTimeout.
func (w *world) socketProblem(members []string) string {
	now := w.current()
	if members == nil {
		members = now.voters
	}
	members = slices.DeleteFunc(slices.Clone(members), func(member string) bool {
		return !slices.Contains(now.voters, member) || !now.connects(member, now.leader)
	})
	ctx, cancel := context.WithTimeout(w.ctx, socketTimeout)
	defer cancel()
	problems, done := make([]string, len(members)), make(chan struct{})
	var probes sync.WaitGroup
	for i, member := range members {
		probes.Go(func() { problems[i] = cmp.Or(w.newSocketProblem(ctx, member), w.silentSocketProblem(ctx, member)) })
	}
	go func() { probes.Wait(); close(done) }()
	w.advanceUntil(socketTimeout, done)
	<-done
	return cmp.Or(problems...)
}

// newSocketProblem makes a linearizable read, which only the leader can serve.
func (w *world) newSocketProblem(ctx context.Context, member string) string {
	s, err := w.openSocket(ctx, "operator", member)
	if err == nil {
		defer s.CloseNow()
		_, err = s.call(ctx, &pb.Operation{Call: &pb.Operation_CheckToken{CheckToken: &pb.CheckTokenRequest{Name: "socket", Token: 1}}})
	}
	if err != nil {
		return fmt.Sprintf("a new socket fails at %s: %v", member, err)
	}
	return ""
}

// silentSocketProblem looks for a socket that answers a ping but not its request. A connection that the network has lost answers neither.
func (w *world) silentSocketProblem(ctx context.Context, member string) string {
	for key, sent := range w.socketUsers.silent.Range {
		if s := key.(*socket); s.member == member {
			wait, cancel := context.WithTimeout(ctx, 4*tick)
			err := s.Ping(wait)
			cancel()
			if err == nil {
				return fmt.Sprintf("an open socket is silent: %s has not answered the request that %s sent at %v", member, s.host, sent)
			}
		}
	}
	return ""
}
