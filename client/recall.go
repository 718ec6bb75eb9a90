package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// RecallRequest says what is asked of a lock's holder. The zero value asks every
// holder, for nobody in particular, and gives no more time than was promised.
type RecallRequest struct {
	Token  fence.Token   // of the holder who is asked; 0 for every holder
	Within time.Duration // that the holder may take
	Reason string        // shown to the holder; at most 512 bytes
	By     string        // who asks, shown to the holder; "" for the client's owner
	// ToLeaseID is a lease under which somebody waits for the lock: the holder may
	// hand it over, past those who wait before. 0 for nobody in particular.
	ToLeaseID uint64
}

// Recall asks the holder of a lock to give back all that it holds with it. The hold
// ends when Within has passed, but never before its holder stops to believe in it.
// It does not wait for that. Without a token it is for all who hold the lock, and is
// not repeated once a server may have done it. Errors: ErrNotHeld, ErrDenied for the
// lock of another principal that the caller may not break, ErrInvalid,
// ErrUnavailable.
func (c *Client) Recall(ctx context.Context, name string, r RecallRequest) error {
	req := &pb.RecallRequest{Name: name, Token: uint64(r.Token), By: cmp.Or(r.By, c.owner), Reason: r.Reason, ToLeaseId: r.ToLeaseID}
	if r.Within != 0 {
		req.Within = durationpb.New(r.Within)
	}
	_, err := c.conns.do(ctx, &pb.Operation{Call: &pb.Operation_Recall{Recall: req}})
	return err
}

// replacing recalls the locks that an acquisition waits for, beside it. The context
// that it returns ends when that is refused; done ends it, and returns the refusal.
func (c *Client) replacing(ctx context.Context, a *acquisition, r RecallRequest) (asking context.Context, done func() error) {
	asking, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	w, names, owner := a.wait, a.req.GetNames(), a.o.owner
	go func() {
		err := c.replace(asking, w, names, owner, r)
		if err != nil {
			cancel()
		}
		ended <- err
	}()
	return asking, func() error {
		cancel()
		return <-ended
	}
}

// replace recalls locks once their acquisition waits: before, nobody could hand them
// over to it. Its error is one that a repeat would have too.
func (c *Client) replace(ctx context.Context, w *wait, names []string, owner string, r RecallRequest) error {
	for {
		err := c.replaceOnce(ctx, w, names, owner, r)
		switch {
		case err == nil, ctx.Err() != nil:
			return nil
		case answered(err):
			return err
		}
		if !sleep(ctx, pollInterval) {
			return nil
		}
	}
}

var errNotYet = errors.New("the request does not wait yet")

func (c *Client) replaceOnce(ctx context.Context, w *wait, names []string, owner string, r RecallRequest) error {
	answer, err := c.conns.do(ctx, keepAliveOperation(&pb.KeepAliveRequest{RequestIds: []uint64{c.renewal.requestOf(w)}}))
	if err != nil {
		return err
	}
	waits := answer.GetKeepAlive().GetRequests()
	if len(waits) != 1 || waits[0].GetProblem() != nil || !waits[0].GetWaiting() || !waits[0].GetAttached() {
		return errNotYet
	}
	r.ToLeaseID = waits[0].GetLeaseId()
	others := make([][]fence.Token, len(names))
	for i, name := range names {
		var succeeded bool
		if others[i], succeeded, err = c.othersOn(ctx, name, owner, r.ToLeaseID); err != nil || succeeded {
			return err
		}
	}
	for i, name := range names {
		for _, r.Token = range others[i] {
			if err := c.Recall(ctx, name, r); errors.Is(err, errOtherCluster) {
				return errNotYet
			} else if err != nil && !errors.Is(err, ErrNotHeld) {
				return err
			}
		}
	}
	return nil
}

// othersOn returns the tokens of a lock's holders: by now the lease itself may be one.
// To who may not read the lock, or sees only some of them, they are 0, for all.
// succeeded reports whether one of them has replaced the owner.
func (c *Client) othersOn(ctx context.Context, name, owner string, id uint64) (tokens []fence.Token, succeeded bool, err error) {
	k, err := c.Get(ctx, name)
	if errors.Is(err, ErrDenied) || k.HolderCount > len(k.Holders) {
		return []fence.Token{0}, false, nil
	}
	for _, h := range k.Holders {
		if h.LeaseID != id {
			tokens = append(tokens, h.Token)
			succeeded = succeeded || h.Owner != owner && slices.Contains(h.replaced(), owner)
		}
	}
	return tokens, succeeded, err
}

// replacedKey is the key of the metadata that lists the owners whom a holder has replaced,
// and those whom they had replaced, the latest first. Supervisors restart programs that
// have ended: without it two of them would replace each other for ever.
const replacedKey = "replaced"

// maxReplaced bounds that list.
const maxReplaced = 8

func (h Holder) replaced() []string {
	if list := h.Metadata[replacedKey]; list != "" {
		return strings.Split(list, ", ")
	}
	return nil
}

// recordReplaced sets replacedKey of an acquisition with Replace, before its first attempt.
// Owners with the same name as its own cannot be told apart, and are left out. An error is
// one that another attempt may not have.
func (a *acquisition) recordReplaced(ctx context.Context, conn *connection) error {
	if _, set := a.req.GetMetadata()[replacedKey]; set || a.asked {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.c.conns.attemptTimeout())
	defer cancel()
	var owners []string
	for _, name := range a.req.GetNames() {
		resp, err := conn.locks().Get(ctx, &pb.GetRequest{Name: name})
		if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
			return err
		}
		for _, h := range lockInfo(resp.GetLock()).Holders {
			for _, owner := range append([]string{h.Owner}, h.replaced()...) {
				if owner != "" && owner != a.o.owner && !strings.Contains(owner, ", ") && !slices.Contains(owners, owner) {
					owners = append(owners, owner)
				}
			}
		}
	}
	if len(owners) == 0 {
		return nil
	}
	a.req.Metadata = withReplaced(a.req.GetMetadata(), strings.Join(owners[:min(len(owners), maxReplaced)], ", "))
	return nil
}

// withReplaced adds the list of replacedKey to metadata, unless that has one or has no room.
func withReplaced(metadata map[string]string, list string) map[string]string {
	size := len(replacedKey) + len(list)
	for k, v := range metadata {
		size += len(k) + len(v)
	}
	if _, set := metadata[replacedKey]; set || list == "" || size > maxMetadata {
		return metadata
	}
	return with(metadata, replacedKey, list)
}

// maxMetadata is how much metadata a server accepts, in bytes.
const maxMetadata = 4 << 10

// Recalled is closed when somebody asks for the lock to be given back: Recall says
// who, and why. The lock is still held, and Deadline says for how long. Release
// gives it back, HandOver to one who waits.
func (l *Lock) Recalled() <-chan struct{} {
	l = l.hold()
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	if l.asked == nil {
		if l.asked = make(chan struct{}); l.recall != nil {
			close(l.asked)
		}
	}
	return l.asked
}

// Recall returns the latest request to give the lock back, with the time that remains
// for that now; false for none.
func (l *Lock) Recall() (Recall, bool) {
	l = l.hold()
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	if l.recall == nil {
		return Recall{}, false
	}
	r := *l.recall
	r.Remaining = max(l.over-l.client.now(), 0)
	return r, true
}

// deadline is when the client stops trusting the lock, on the lease clock. The caller
// must hold renewal.mu.
func (l *Lock) deadline() time.Duration {
	if l.recall != nil {
		return l.until
	}
	return l.session.deadline()
}

// recallExpired is the loss of a recalled lock that was not given back in time.
func (l *Lock) recallExpired() *LostError {
	return &LostError{Cause: CauseRecalled, By: l.recall.By, ByPrincipal: l.recall.ByPrincipal, Reason: l.recall.Reason, LeaseID: l.leaseID}
}

// applyRecalls applies s.recalls, which come from the answer to a request that was sent
// at some time. A recall never moves a lock's deadline before the one already promised,
// which is 0 for a new lock. The caller must hold r.mu.
func (r *renewal) applyRecalls(s *session, sent, promised time.Duration) {
	if len(s.recalls) == 0 { // nearly always
		return
	}
	byToken := make(map[fence.Token]*Recall, len(s.recalls))
	for _, recall := range s.recalls {
		byToken[recall.Token] = recall
	}
	for _, l := range s.locks {
		recall, was := byToken[l.token], l.recall
		if recall == nil {
			continue
		}
		if was == nil {
			l.until = promised
			s.recalled = append(s.recalled, l)
			if l.asked != nil {
				close(l.asked)
			}
		}
		l.recall = recall
		// The next renewals say anew how much time is left, so the margin is for a TTL at most.
		l.over = max(l.until, sent+recall.Remaining-margin(min(recall.Remaining, s.ttl)))
		l.until = max(l.until, min(s.deadline(), l.over))
		if l.onRecall != nil && (was == nil || was.Revision != recall.Revision) {
			r.callbacks.add(func() { l.onRecall(*recall) })
		}
	}
}

// enforceRecalls ends the locks that were not given back in time, and returns when the
// next one ends, if that is before at. The caller must hold r.mu.
func (r *renewal) enforceRecalls(s *session, now, at time.Duration) time.Duration {
	for _, l := range s.recalled {
		switch {
		case l.ctx.Err() != nil:
		case now < l.until:
			at = min(at, l.until)
		case s.own:
			r.end(s, l.recallExpired())
			return at
		default:
			s.endLock(l.token, l.recallExpired())
		}
	}
	s.recalled = slices.DeleteFunc(s.recalled, func(l *Lock) bool { return l.ctx.Err() != nil })
	return at
}

// handleRecall makes the renewal of a lease due at once, or the query of a followed one,
// when the server reports a recall: the answer says how much time there is.
func (r *renewal) handleRecall(recall *pb.Recall) {
	r.mu.Lock()
	defer r.mu.Unlock()
	renewNow := func(s *session) {
		s.recalledAt = r.now()
		s.next = s.recalledAt
		signal(r.wake)
	}
	if s := r.sessions[recall.GetLeaseId()]; s != nil {
		renewNow(s)
	}
	for s := range r.passive {
		if s.id == recall.GetLeaseId() {
			renewNow(s)
		}
	}
}
