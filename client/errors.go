package client

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Sentinel errors, for errors.Is.
var (
	// ErrNotAcquired: the lock is not free, and the caller does not wait, or not
	// any longer. The *Error explains what blocks it.
	ErrNotAcquired = errors.New("not acquired")
	// ErrNotHeld: no live hold has the token; the *Error says why, if remembered.
	ErrNotHeld = errors.New("not held")
	// ErrNotWaiting: a lock was to be handed over to a lease under which nobody
	// waits for it.
	ErrNotWaiting = errors.New("not waiting")
	// ErrLeaseGone: the lease has ended, or never existed.
	ErrLeaseGone = errors.New("lease gone")
	// ErrDeadlock: waiting would close a circle of waiters.
	ErrDeadlock = errors.New("deadlock")
	// ErrInvalid: the request is invalid; the *Error names the field.
	ErrInvalid = errors.New("invalid request")
	// ErrExhausted: one of the server's limits is reached.
	ErrExhausted = errors.New("limit reached")
	// ErrUnavailable: no server answered in time. The request may have been
	// executed.
	ErrUnavailable = errors.New("unavailable")
	// ErrDenied: the server's policy does not allow it, or the lease belongs to
	// another principal.
	ErrDenied = errors.New("not allowed")
	// ErrUnauthenticated: the server does not accept the token or certificate.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrLevelTooLow: the server runs an older build than what was asked for needs, or a
	// member of its cluster does. Nothing was done.
	ErrLevelTooLow = errors.New("level too low")
	// ErrOutOfRange: a watch asked for events that are no longer kept.
	ErrOutOfRange = errors.New("events no longer kept")
	// ErrMembership: this change of the cluster's members is not possible.
	ErrMembership = errors.New("membership")
	// ErrReleased is Lock.Err after Release.
	ErrReleased = errors.New("released")
	// ErrReplaced is Lock.Err of a hold that an acquisition with Replace has asked for. It
	// is ErrReleased too, or a *LostError if the lock was not given back in time. A program
	// that acquires the lock again with Replace would end its successor.
	ErrReplaced = fmt.Errorf("%w, and replaced by another holder", ErrReleased)
	// ErrClosed: the client has been closed.
	ErrClosed = errors.New("the client is closed")
)

// Cause says how a hold or lease ended.
type Cause string

// The causes.
const (
	CauseReleased      Cause = "released"
	CauseExpired       Cause = "expired"
	CauseRevoked       Cause = "revoked"
	CauseForceReleased Cause = "force-released"
	CauseUndeclared    Cause = "undeclared"
	// CauseRecalled: the lock was recalled, and not given back in time.
	CauseRecalled Cause = "recalled"
	// CauseUnreachable: no renewal was acknowledged before the local deadline.
	CauseUnreachable Cause = "unreachable"
)

var causes = map[pb.EndCause]Cause{
	pb.EndCause_END_CAUSE_RELEASED:       CauseReleased,
	pb.EndCause_END_CAUSE_EXPIRED:        CauseExpired,
	pb.EndCause_END_CAUSE_REVOKED:        CauseRevoked,
	pb.EndCause_END_CAUSE_FORCE_RELEASED: CauseForceReleased,
	pb.EndCause_END_CAUSE_UNDECLARED:     CauseUndeclared,
	pb.EndCause_END_CAUSE_RECALLED:       CauseRecalled,
}

// ClusterError says that the answering server has another history than the one
// before: it was restored from a backup, recovered from one survivor, or is
// another cluster behind the same address. Leases of Was are not known there,
// and are lost. Only in a restored or recovered history do tokens continue
// above the earlier ones. The client goes on with Is.
type ClusterError struct{ Was, Is string }

func (e *ClusterError) Error() string {
	return "another cluster answers: it was " + e.Was + ", and is " + e.Is
}

// Error is an unsuccessful answer of the server.
type Error struct {
	Reason  string // machine-readable, see docs/api.md; "" for gRPC's own errors
	Code    codes.Code
	Message string
	Leader  string // client address of the leader, when another server leads

	Name         string
	LeaseID      uint64
	Token        fence.Token
	Cause        Cause // how the hold or lease ended, when remembered
	By           string
	ByPrincipal  string // who has been found to have ended it
	EndedAt      time.Time
	CurrentToken fence.Token // highest live token on the lock
	LastToken    fence.Token // last token granted on it, when known
	GrantedSince bool        // the lock was granted to somebody since
	Field        string      // of an invalid request
	Obstacles    []Obstacle  // what an acquisition waits for
	ReasonGiven  string      // why it was recalled, in the words of who did
	Revision     uint64      // of the hold's present metadata

	cluster string // of the server that refuses what is for another one
	lasting bool   // a repeat would fail too, until somebody changes flags or files
	absent  bool   // nobody listens there
}

// Error returns the server's message, one line.
func (e *Error) Error() string { return e.Message }

var sentinels = map[string]error{
	"LOCK_HELD":          ErrNotAcquired,
	"WAIT_TIMEOUT":       ErrNotAcquired,
	"NOT_HELD":           ErrNotHeld,
	"NOT_WAITING":        ErrNotWaiting,
	"WAITER_AWAY":        ErrNotWaiting,
	"LEASE_NOT_FOUND":    ErrLeaseGone,
	"LEASE_ENDED":        ErrLeaseGone,
	"DEADLOCK":           ErrDeadlock,
	"INVALID_ARGUMENT":   ErrInvalid,
	"LIMIT_DISAGREES":    ErrInvalid,
	"DEADLOCK_UNKNOWN":   ErrExhausted,
	"RESOURCE_EXHAUSTED": ErrExhausted,
	"OUTCOME_UNKNOWN":    ErrUnavailable,
	"OUT_OF_RANGE":       ErrOutOfRange,
	"MEMBERSHIP":         ErrMembership,
	levelTooLow:          ErrLevelTooLow,
}

// Is matches the sentinel errors of the package.
func (e *Error) Is(target error) bool {
	if s, ok := sentinels[e.Reason]; ok && s == target {
		return true
	}
	switch target {
	case ErrUnavailable:
		return e.Code == codes.Unavailable
	case ErrInvalid:
		return e.Code == codes.InvalidArgument
	case ErrExhausted:
		return e.Code == codes.ResourceExhausted
	case ErrDenied:
		return e.Code == codes.PermissionDenied
	case ErrUnauthenticated:
		return e.Code == codes.Unauthenticated
	case ErrNotHeld, ErrLeaseGone, errOtherCluster:
		return e.Reason == otherCluster
	}
	return false
}

// unavailable is the error of a call whose time was up before an answer.
type unavailable struct {
	all reasons
	err *Error // one of them
	ctx error
}

// Error names each endpoint, and why it did not answer.
func (u *unavailable) Error() string {
	var b strings.Builder
	before := "no server answered in time: "
	switch {
	case u.ctx == nil && u.all.lasting():
		before = "no connection is possible: "
	case u.ctx == nil && u.all.absent():
		before = "no server at "
	}
	for _, r := range u.all {
		fmt.Fprintf(&b, "%s%s: %s", before, r.endpoint, r.err.Message)
		before = "; "
	}
	return b.String()
}

// Unwrap returns one of the reasons, and the context's error.
func (u *unavailable) Unwrap() []error { return []error{u.err, u.ctx} }

// LostError says how a lock or lease was lost. It is the cause of the lock's
// context.
type LostError struct {
	Cause Cause
	By    string // who revoked, force-released or recalled, in their own words
	// ByPrincipal is who has been found to have done that; "" where it is not known.
	ByPrincipal string
	Names       []string
	LeaseID     uint64
	Token       fence.Token // 0 for a lease
	Reason      string      // why it was recalled
	replaced    bool        // it was recalled by an acquisition with Replace
}

// Is matches ErrReplaced.
func (e *LostError) Is(target error) bool { return target == ErrReplaced && e.replaced }

// Error says what was lost and how.
func (e *LostError) Error() string {
	what := fmt.Sprintf("lease %d", e.LeaseID)
	if len(e.Names) > 0 {
		what = fmt.Sprintf("lock %q", e.Names[0])
	}
	if e.Cause == CauseUnreachable {
		return what + " lost: no renewal was acknowledged before its deadline"
	}
	what += " lost: " + string(e.Cause)
	if e.By != "" {
		what += " by " + e.By
		if e.ByPrincipal != "" && e.ByPrincipal != "anonymous" {
			what += " (" + e.ByPrincipal + ")"
		}
	}
	if e.Cause == CauseRecalled {
		what += ", and not given back in time"
	}
	if e.Reason != "" {
		what += fmt.Sprintf(" (%q)", e.Reason)
	}
	return what
}

// lostError converts the problem that a renewal reports for a lease.
func lostError(p *pb.Problem, leaseID uint64) *LostError {
	return &LostError{Cause: causes[p.GetCause()], By: p.GetBy(), ByPrincipal: p.GetByPrincipal(), Reason: p.GetReasonGiven(), LeaseID: leaseID}
}

// invalid returns the error for a request or option that the client itself rejects.
func invalid(field, message string) *Error {
	return &Error{Reason: "INVALID_ARGUMENT", Code: codes.InvalidArgument, Field: field, Message: message}
}

// withReason returns the *Error in err if it has the reason, and nil otherwise.
func withReason(err error, reason string) *Error {
	if e, ok := errors.AsType[*Error](err); ok && e.Reason == reason {
		return e
	}
	return nil
}

// definite reports whether an error is the server's final answer to the request.
func definite(e *Error) bool {
	switch e.Reason {
	case "", "OUTCOME_UNKNOWN", "NOT_LEADER", "STOPPING", "LOG_FAILED", "SUPERSEDED", "CANCELED", "DEADLINE_EXCEEDED", "INTERNAL", "RESOURCE_EXHAUSTED":
		return false
	}
	return true
}

// answered reports whether a call has failed with the server's final answer. Otherwise
// the server may have executed the request, or may yet do so.
func answered(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && definite(e)
}

// notExecuted reports whether an error says that the server has done nothing.
func notExecuted(e *Error) bool {
	switch e.Reason {
	case "NOT_LEADER", "STOPPING", "LOG_FAILED", "RESOURCE_EXHAUSTED", otherCluster, levelTooLow:
		return true
	}
	return false
}

// isTransport reports whether a proxy or a lost connection ended the attempt, and not
// the server.
func isTransport(e *Error) bool {
	return e.Reason == "" && (e.Code == codes.Canceled || e.Code == codes.Internal || e.Code == codes.Unknown || e.Code == codes.Unavailable)
}

func mayRetry(e *Error) bool { return e.Code == codes.Unavailable || e.Code == codes.DeadlineExceeded }

func isDeadline(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || toError(err).Code == codes.DeadlineExceeded
}

// toError converts a status to an *Error.
func toError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if errors.Is(err, ErrClosed) {
		return &Error{Code: codes.Canceled, Message: err.Error()}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return &Error{Code: codes.DeadlineExceeded, Message: noAnswer}
	}
	if u, ok := errors.AsType[unsent](err); ok {
		err = u.error
	}
	s, _ := status.FromError(err)
	e := &Error{Code: s.Code(), Message: s.Message()}
	if len(s.Details()) == 0 {
		e.Message, e.lasting = plain(s)
		e.absent = e.Message == "connection refused" || e.Message == "no such host"
	}
	if e.Code == codes.Internal && strings.Contains(e.Message, "error while marshaling") {
		// It was never sent: protobuf accepts only UTF-8.
		return invalid("", errNotText.Message)
	}
	for _, d := range s.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			e.Reason, e.Leader, e.cluster = d.GetReason(), d.GetMetadata()["leader"], d.GetMetadata()["cluster"]
		case *pb.Problem:
			e.problem(d)
		}
	}
	return e
}

// plain returns what a status of gRPC's own says at its core: gRPC nests what
// it knows, as in `connection error: desc = "transport: Error while dialing:
// dial tcp 10.0.0.1:50051: connect: connection refused"`. It also reports whether
// a repeat would fail too.
func plain(s *status.Status) (said string, lasting bool) {
	text := s.Message()
	for {
		_, inner, ok := strings.Cut(text, "desc = ")
		if !ok {
			break
		}
		if quoted, err := strconv.QuotedPrefix(inner); err == nil {
			inner, _ = strconv.Unquote(quoted)
		}
		text = inner
	}
	text = strings.TrimPrefix(text, "transport: ")
	text = strings.TrimPrefix(text, "Error while dialing: ")
	text = strings.TrimPrefix(dialing.ReplaceAllString(text, ""), "connect: ")
	text = lookingUp.ReplaceAllString(text, "")
	if _, alert, ok := strings.Cut(text, "remote error: tls: "); ok {
		switch {
		case alert == "certificate required":
			return "TLS: the server wants a certificate of this client: give --tls-cert and --tls-key", true
		case strings.Contains(alert, "certificate"):
			return "TLS: the server refuses this client's certificate (" + alert + "): give one for clients, not expired, that the server's --tls-client-ca has signed", true
		}
		return "TLS: the server refuses this client: " + alert, false
	}
	if _, why, ok := strings.Cut(text, "tls: failed to verify certificate: x509: "); ok {
		if strings.Contains(why, "unknown authority") {
			why += ": give the authority of the servers with --tls-ca"
		}
		return "TLS: the server's certificate is refused: " + why, true
	}
	switch {
	case strings.Contains(text, "first record does not look like a TLS handshake"):
		return "the server has no TLS: leave out --tls, --tls-ca, --tls-cert and their variables", true
	case strings.Contains(text, "http2.GoAwayFrame"): // see transport.wantsTLS
		return "the server wants TLS: give its authority with --tls-ca", true
	case strings.Contains(text, "looked like an HTTP/1.1 header"):
		return "it speaks HTTP/1.1, not gRPC", false
	case strings.HasPrefix(text, "unexpected HTTP status code"): // and then what it answers
		text, _, _ = strings.Cut(text, ";")
		return "it is no gRPC server: " + text, false
	case strings.Contains(text, "client connection is closing"), strings.Contains(text, "use of closed network connection"):
		return noAnswer, false // this client, or gRPC, has given it up
	case strings.HasPrefix(text, "error reading server preface: "):
		return "it closed the connection before it spoke gRPC: it is starting, or wants TLS", false
	case strings.HasPrefix(text, "authentication handshake failed: "):
		return "TLS: " + strings.TrimPrefix(strings.TrimPrefix(text, "authentication handshake failed: "), "tls: "), false
	case strings.HasPrefix(text, "error reading from server: "), text == "EOF":
		return "the connection was lost", false
	case s.Code() == codes.DeadlineExceeded:
		return noAnswer, false
	}
	return text, false
}

const noAnswer = "it does not answer"

var (
	dialing   = regexp.MustCompile(`^dial \w+( [^ ]+)?: `)
	lookingUp = regexp.MustCompile(`^lookup [^ ]+( on [^ ]+)?: `)
)

func (e *Error) problem(p *pb.Problem) {
	e.Name, e.LeaseID, e.Token = p.GetName(), p.GetLeaseId(), fence.Token(p.GetToken())
	e.Cause, e.By, e.ByPrincipal = causes[p.GetCause()], p.GetBy(), p.GetByPrincipal()
	e.EndedAt = timeOf(p.GetEndedAt())
	e.CurrentToken, e.LastToken = fence.Token(p.GetCurrentToken()), fence.Token(p.GetLastToken())
	e.GrantedSince, e.Field = p.GetGrantedSince(), p.GetField()
	e.ReasonGiven, e.Revision = p.GetReasonGiven(), p.GetRevision()
	for _, o := range p.GetObstacles() {
		e.Obstacles = append(e.Obstacles, obstacle(o))
	}
}

func obstacle(o *pb.Obstacle) Obstacle {
	return Obstacle{
		Name: o.GetName(), Position: int(o.GetPosition()), HolderCount: int(o.GetHolderCount()),
		Holders: holders(o.GetHolders()), Ahead: waiters(o.GetAhead()),
		DelayRemaining: o.GetDelayRemaining().AsDuration(), Limit: o.GetLimit(), Grace: o.GetGrace(),
	}
}
