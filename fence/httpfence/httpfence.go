// Package httpfence carries passes over HTTP: a middleware for servers that
// rejects stale writers, and a transport for clients that sends the pass of a
// lock with every request.
//
// A pass travels in three headers. The resource's name is percent-encoded, so
// that any name fits a header; the numbers are decimal.
//
//	Distlock-Resource: orders%2F42
//	Distlock-Token: 8
//	Distlock-Floor: 8
//
// A refusal is answered with a problem+json body (RFC 9457):
//
//	status  type                                 when
//	412     urn:distlock:fence:stale             the pass has been overtaken; with resource, token, stored
//	428     urn:distlock:fence:pass-required     a write came without a pass
//	400     urn:distlock:fence:invalid-pass      no grant can have given this pass, or it cannot be read
//	400     urn:distlock:fence:another-resource  the pass is for another resource than the request's
//	403     urn:distlock:fence:may-not-raise     a request that only reads may not raise the floor
//
// A handler's answer to a request with a pass has the pass's token in
// Distlock-Token: so the client knows that a guard has seen it, and not only a
// cache. An answer of the middleware's own (a refusal, or 500 or 503 when the
// guard fails) has none. 500 also means that it is open whether a write has
// happened; after 503 it has not.
package httpfence

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"reflect"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/internal/carry"
)

// The headers of a pass.
const (
	HeaderResource = "Distlock-Resource"
	HeaderToken    = "Distlock-Token"
	HeaderFloor    = "Distlock-Floor"
)

// The problem types of refused requests.
const (
	TypeStale           = "urn:distlock:fence:stale"
	TypePassRequired    = "urn:distlock:fence:pass-required"
	TypeInvalidPass     = "urn:distlock:fence:invalid-pass"
	TypeAnotherResource = "urn:distlock:fence:another-resource"
	TypeMayNotRaise     = "urn:distlock:fence:may-not-raise"
)

// ErrNotRaised means that a request with a pass was answered with success by
// somebody else than the guard: by a cache, by a server without one, or by a
// page to log in. A write may have happened, unguarded.
var ErrNotRaised = errors.New("httpfence: the answer comes from no guard, and the floor is not raised")

// ErrNotWritten means that a write was answered by a redirect that does not say
// that it was done, and that the client has followed it by reading, as HTTP
// clients do after 301, 302 and 303. Only the guarded handler's 303 says so: a
// 301 or 302, also of a check behind the guard, leads to where the write belongs.
var ErrNotWritten = errors.New("httpfence: a redirect has turned the write into a read, and only a 303 of the guarded handler would say that it was done: send it to where the redirect leads")

// Holder is the type of Transport.Lock.
//
// Deprecated: use fence.Holder.
type Holder = fence.Holder

// Transport sends the pass of a lock with every request, and fails requests
// once the lock is known to be lost. It is safe for concurrent use, and must
// not be changed after its first use.
type Transport struct {
	Base http.RoundTripper // nil for http.DefaultTransport
	Lock fence.Holder
	// Name is the lock's name whose pass is sent, and the name of the resource.
	Name string
}

var _ http.RoundTripper = (*Transport)(nil)

// RoundTrip implements http.RoundTripper. For a lost lock it returns Lock.Err's
// error; for a request that is answered with success by another than the guard,
// ErrNotRaised; for a write that a redirect has turned into a read, ErrNotWritten.
// A read to which the guarded handler of a write redirects is sent without a
// pass: the write has raised the floor.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	pass, err := carry.Shown(t.Lock, t.Name)
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	r = r.Clone(r.Context())
	if safe(r) {
		r.Header.Set("Cache-Control", "no-cache") // a cache is to ask the guard
	}
	switch redirected, written := afterWrite(r); {
	case written:
		return base.RoundTrip(r)
	case redirected:
		return nil, ErrNotWritten
	}
	SetPass(r.Header, t.Name, pass)
	resp, err := base.RoundTrip(r)
	if err == nil && succeeded(resp.StatusCode) && resp.Header.Get(HeaderToken) != pass.Token.String() {
		resp.Body.Close()
		return nil, ErrNotRaised
	}
	return resp, err
}

// afterWrite reports whether a client has sent the read r because a write with
// a pass was redirected, and whether it was the guard's handler that answered
// this write.
func afterWrite(r *http.Request) (redirected, written bool) {
	for r != nil && r.Response != nil {
		answer := r.Response
		from := answer.Request
		if from != nil && safe(r) && !safe(from) && from.Header.Get(HeaderToken) != "" {
			return true, seeOther(answer)
		}
		r = from
	}
	return false, false
}

// seeOther reports whether an answer is the guarded handler's to a write that is
// done: 303 says that the result is elsewhere.
func seeOther(answer *http.Response) bool {
	r := answer.Request
	return answer.StatusCode == http.StatusSeeOther && r != nil && !safe(r) &&
		r.Header.Get(HeaderToken) != "" && answer.Header.Get(HeaderToken) == r.Header.Get(HeaderToken)
}

// safe reports whether a request only reads.
func safe(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions || r.Method == http.MethodTrace
}

// succeeded reports whether an answer says that what was asked for was done.
func succeeded(status int) bool { return status < 300 || status == http.StatusNotModified }

// SetPass puts a pass into the headers of a request.
func SetPass(h http.Header, resource string, pass fence.Pass) {
	texts := carry.Texts(resource, pass)
	h.Set(HeaderResource, texts[0])
	h.Set(HeaderToken, texts[1])
	h.Set(HeaderFloor, texts[2])
}

// Middleware runs before a handler and lets a write through only with a pass
// that has not been overtaken.
//
// With a Guard, the handler runs as the guard's write: its answer is kept back
// until the guard is done. It is held in memory; the handler's ResponseWriter
// can only write, and has no trailers. An answer with a status of 400 or above is a failed write, as
// fence.Guard describes it: fence.Memory cannot undo what the handler has done,
// and so its floor stays.
//
// A guard that serializes writes (as fence.Memory does) is held for as long as
// the handler runs, and so is the body that it reads: a client that stops in the
// middle keeps all others waiting until Timeout. Set it; where clients are slow,
// read the body in a handler before the middleware. What the handler has begun must end before it returns: the guard
// lets go then, and what still runs can write over the next holder.
// http.TimeoutHandler returns before its handler, and must not be inside; Wrap
// panics for one, and one that is found when it gives up is answered with 500.
// The request's context and body end with the handler. Checks that answer in the
// handler's place, such as one for a login, belong in front of the middleware:
// behind it their answer is taken for the handler's.
//
// Without a Guard, the handler gets the pass by FromContext, gives it to the
// guard of the store that it writes to, and lets WriteError answer refusals.
// Use this for a store that many servers share.
//
// A request whose method is safe (GET, HEAD, OPTIONS, TRACE) needs no pass, and
// Raise says what one does. Its answer has Vary: Distlock-Token, so that no cache
// answers the next holder: a handler that varies by more adds to this header,
// and does not set it.
type Middleware struct {
	Guard fence.Guard[func() error]
	// Resource returns the resource that a request is about. Set it wherever the
	// request shows it: then a pass for another resource is refused. Without it
	// the header is trusted, and the holder of any lock may write anything.
	Resource func(*http.Request) string
	// Raise raises the floor for a safe request that brings a pass, before it is
	// answered: then no replaced holder can later change what this holder reads.
	// It calls the Raise of the store's guard, and returns its error.
	//
	// A pass is not signed: who may send one can claim the highest token, and
	// shut out all writers until an operator resets the floor. So Raise returns
	// ErrMayNotRaise for requests of those who may read, but not write. Nil
	// refuses all safe requests with a pass.
	Raise func(r *http.Request, resource string, pass fence.Pass) error
	// Timeout is how long a write may wait for the guard and then take, with and
	// without Guard: the request's context ends after it, and reads of its body
	// fail; where the handler has sent its header before such a read, the
	// connection is cut. It does not abandon a handler that goes on: the guard is
	// held until that returns. 0 is no bound.
	Timeout time.Duration
}

// ErrMayNotRaise is for Middleware.Raise: the answer is 403.
var ErrMayNotRaise = errors.New("httpfence: this request may not raise the floor")

// errLetGo is why the context of a handler has ended that has returned.
var errLetGo = errors.New("httpfence: the handler has returned, and the guard has let go")

// Check returns what is wrong with the middleware, for a program's start: one
// error for each fault, joined, which says what to do; and the faults of its
// guard, if that has a Check.
func (m Middleware) Check(ctx context.Context) error {
	var faults []error
	if m.Resource == nil {
		faults = append(faults, errors.New("httpfence: Resource is not set, so the holder of any lock may write anything: return the resource that a request is about"))
	}
	if m.Timeout == 0 {
		faults = append(faults, errors.New("httpfence: Timeout is not set, so a client that stops in the middle of a write keeps all others waiting: set it to what a write may take"))
	}
	if g, ok := m.Guard.(interface{ Check(context.Context) error }); ok {
		faults = append(faults, g.Check(ctx))
	}
	return errors.Join(faults...)
}

// Wrap puts the middleware in front of next. It panics if next is the handler
// of http.TimeoutHandler.
func (m Middleware) Wrap(next http.Handler) http.Handler {
	if reflect.TypeOf(next) == timeoutHandler {
		panic("httpfence: http.TimeoutHandler abandons a handler that goes on, and the guard would let go: use Middleware.Timeout, or put it outside")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if safe(r) {
			// A cache must not answer a request with a pass by what it has kept
			// of one without.
			w.Header().Add("Vary", HeaderToken)
			if r.Header.Values(HeaderResource) == nil && r.Header.Values(HeaderToken) == nil && r.Header.Values(HeaderFloor) == nil {
				next.ServeHTTP(w, r)
				return
			}
			w.Header().Set("Cache-Control", "no-store")
		}
		resource, pass, p := read(r.Header)
		if p == nil && m.Resource != nil {
			if own := m.Resource(r); own != resource {
				p = &problem{Type: TypeAnotherResource, Title: "The pass is for another resource", Status: http.StatusBadRequest,
					Detail: fmt.Sprintf("the request is about %q, and its pass for %q", own, resource), Resource: own}
			}
		}
		if p == nil && safe(r) && m.Raise == nil {
			p = mayNotRaise()
		}
		if p != nil {
			p.write(w)
			return
		}
		r = r.WithContext(context.WithValue(r.Context(), key{}, carried{resource, pass}))
		if !safe(r) {
			m.write(w, r, next, resource, pass)
			return
		}
		if err := m.Raise(r, resource, pass); err != nil {
			refuse(w, err, "the guard has failed")
			return
		}
		// The handler must not remove the headers that tell caches and the client that
		// a guard has answered.
		protect := func(h http.Header) {
			h.Set("Cache-Control", "no-store")
			h.Set(HeaderToken, pass.Token.String())
		}
		w.Header().Set(HeaderToken, pass.Token.String())
		next.ServeHTTP(protected{w, protect}, r)
		protect(w.Header()) // in case the handler has written nothing
	})
}

// write runs the handler as the guard's write, or lets it use its own guard.
func (m Middleware) write(w http.ResponseWriter, r *http.Request, next http.Handler, resource string, pass fence.Pass) {
	ctx := r.Context() // the guard's, which may commit when the handler has ended
	if m.Timeout > 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, m.Timeout)
		defer stop()
	}
	own, cancel := context.WithCancelCause(ctx) // the handler's
	defer cancel(errLetGo)
	r = r.WithContext(own)
	b := &body{ctx: own, from: r.Body}
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = b
	}
	// A connection of HTTP/1 on which a read was left must end with this request,
	// or what is left of the body is taken for another. Once the header is sent,
	// which cannot say so then, the connection is cut.
	sent, last := false, r.ProtoMajor != 1
	protect := func(h http.Header) {
		if !sent && !last && b.left.Load() != nil {
			h.Set("Connection", "close")
			last = true
		}
		sent = true
	}
	end := func() {
		protect(w.Header())
		b.end(w)
		if !last && b.left.Load() != nil {
			panic(http.ErrAbortHandler)
		}
	}
	if m.Guard == nil {
		w.Header().Set(HeaderToken, pass.Token.String())
		next.ServeHTTP(protected{w, protect}, r)
		end()
		return
	}
	began := false
	answer := recorder{header: make(http.Header)}
	failed := errors.New("httpfence: the handler has failed")
	err := m.Guard.Write(ctx, resource, pass, func() error {
		began = true
		// The guard lets go when this returns: what still runs must find that its
		// request has ended.
		defer cancel(errLetGo)
		next.ServeHTTP(&answer, r)
		if answer.status >= 400 {
			return failed
		}
		return nil
	})
	end()
	switch {
	case answer.abandoned:
		serverError(http.StatusInternalServerError, "http.TimeoutHandler is inside the guard, and may have abandoned a handler that still writes").write(w)
	case err == nil || errors.Is(err, failed):
		answer.header.Set(HeaderToken, pass.Token.String())
		answer.send(w)
	case began:
		refuse(w, err, "the guard has failed after the write had begun, and it is open whether it has happened: read before you write again")
	case ctx.Err() != nil && errors.Is(err, context.Cause(ctx)):
		serverError(http.StatusServiceUnavailable, "it was not the write's turn in time").write(w)
	default:
		refuse(w, err, "the guard has failed")
	}
}

// timeoutHandler is the type of what http.TimeoutHandler returns.
var timeoutHandler = reflect.TypeOf(http.TimeoutHandler(nil, 0, ""))

// body is a request's body whose reads end with the handler's context, whatever
// the client and the ResponseWriters around do. A read that is left goes on in
// its goroutine until the server ends the request.
type body struct {
	ctx  context.Context
	from io.Reader
	buf  []byte // of the read that is going on
	left atomic.Pointer[chan struct{}]
}

func (b *body) Read(p []byte) (n int, err error) {
	if b.ctx.Err() != nil {
		return 0, context.Cause(b.ctx)
	}
	if size := min(len(p), 32<<10); len(b.buf) < size {
		b.buf = make([]byte, size)
	}
	buf := b.buf[:min(len(p), len(b.buf))]
	var read int
	var failed error
	done := make(chan struct{})
	go func() {
		defer close(done)
		read, failed = b.from.Read(buf)
	}()
	select {
	case <-done:
		return copy(p, buf[:read]), failed
	case <-b.ctx.Done():
		b.left.Store(&done)
		return 0, context.Cause(b.ctx)
	}
}

// end ends a read that was left, if w lets it: else the server waits for the
// client before it closes the connection. The handler has returned.
func (b *body) end(w http.ResponseWriter) {
	if done := b.left.Load(); done != nil && http.NewResponseController(w).SetReadDeadline(time.Unix(1, 0)) == nil { // long ago
		<-*done
	}
}

// Close does nothing: the server closes the body, which may have to wait for
// the client.
func (b *body) Close() error { return nil }

// protected calls protect before the headers are sent.
type protected struct {
	http.ResponseWriter
	protect func(http.Header)
}

func (p protected) Unwrap() http.ResponseWriter { return p.ResponseWriter }

func (p protected) WriteHeader(status int) {
	if status >= 200 { // others come before the header
		p.protect(p.Header())
	}
	p.ResponseWriter.WriteHeader(status)
}

func (p protected) Write(b []byte) (int, error) {
	p.protect(p.Header()) // without effect after the header
	return p.ResponseWriter.Write(b)
}

// Flush implements http.Flusher.
func (p protected) Flush() {
	p.protect(p.Header())
	http.NewResponseController(p.ResponseWriter).Flush()
}

type key struct{}

type carried struct {
	resource string
	pass     fence.Pass
}

// FromContext returns the pass that a request behind Middleware has brought,
// and its resource; false for a safe request without a pass.
func FromContext(ctx context.Context) (resource string, pass fence.Pass, ok bool) {
	c, ok := ctx.Value(key{}).(carried)
	return c.resource, c.pass, ok
}

// WriteError answers a request that a guard has refused, and reports whether it
// did: other errors are left to the caller.
func WriteError(w http.ResponseWriter, err error) bool {
	var stale *fence.StaleError
	switch {
	case errors.As(err, &stale):
		(&problem{Type: TypeStale, Title: "The pass has been overtaken", Status: http.StatusPreconditionFailed,
			Detail: stale.Error(), Resource: stale.Resource, Token: stale.Token, Stored: stale.Stored}).write(w)
	case errors.Is(err, fence.ErrInvalidPass):
		invalid(err.Error()).write(w)
	case errors.Is(err, ErrMayNotRaise):
		mayNotRaise().write(w)
	default:
		return false
	}
	return true
}

// refuse answers an error of a guard. Its text may reveal too much.
func refuse(w http.ResponseWriter, err error, detail string) {
	if !WriteError(w, err) {
		serverError(http.StatusInternalServerError, detail).write(w)
	}
}

// ResponseError is an answer that is no success, and no *fence.StaleError. If it
// refuses the pass as one of no grant, it is fence.ErrInvalidPass.
type ResponseError struct {
	StatusCode int
	Type       string // of a problem+json body: TypePassRequired, TypeInvalidPass, ...; "" without
	Detail     string // from such a body, or the beginning of another text
}

func (e *ResponseError) Error() string {
	text := fmt.Sprintf("%d %s", e.StatusCode, http.StatusText(e.StatusCode))
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	return text
}

// Unwrap returns fence.ErrInvalidPass if the answer says so.
func (e *ResponseError) Unwrap() error {
	if e.Type == TypeInvalidPass {
		return fence.ErrInvalidPass
	}
	return nil
}

// ErrorFrom returns nil for a response that says that what was asked for was
// done: a status below 300, 304, or the guarded handler's 303 to a write. For a
// pass that was overtaken it returns
// the *fence.StaleError, as a guard would, and for any other response a
// *ResponseError. Afterwards the response's body can be read as before.
//
// Success that comes from no guard is ErrNotRaised, and the answer to the read
// that a redirect has made of a write is ErrNotWritten. If the guarded handler
// has answered the write with 303, it was done, whatever the read has found.
func ErrorFrom(resp *http.Response) error {
	switch redirected, written := afterWrite(resp.Request); {
	case written:
		return nil
	case redirected:
		return ErrNotWritten
	}
	if seeOther(resp) {
		return nil
	}
	if succeeded(resp.StatusCode) {
		if r := resp.Request; r != nil && resp.Header.Get(HeaderToken) != r.Header.Get(HeaderToken) && r.Header.Get(HeaderToken) != "" {
			return ErrNotRaised
		}
		return nil
	}
	const most = 1 << 20 // a name may take 10 KiB, and more when escaped
	head, err := io.ReadAll(io.LimitReader(resp.Body, most))
	rest := io.Reader(resp.Body)
	if err != nil {
		rest = failing{err}
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(head), rest), resp.Body}
	e := &ResponseError{StatusCode: resp.StatusCode}
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	var p problem
	switch {
	case mediaType == problemJSON && json.Unmarshal(head, &p) == nil:
		if p.Type == TypeStale && resp.StatusCode == http.StatusPreconditionFailed {
			return &fence.StaleError{Resource: p.Resource, Token: p.Token, Stored: p.Stored}
		}
		e.Type, e.Detail = p.Type, p.Detail
	case strings.HasPrefix(mediaType, "text/plain"):
		e.Detail = strings.TrimSpace(strings.ToValidUTF8(string(head[:min(len(head), 200)]), "?"))
	}
	return e
}

// failing is what follows a body that cannot be read to its end.
type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// read reads the pass from a request's headers.
func read(h http.Header) (resource string, pass fence.Pass, p *problem) {
	resource, pass, err := carry.Read([3]string{HeaderResource, HeaderToken, HeaderFloor}, h.Values)
	var missing *carry.MissingError
	switch {
	case errors.As(err, &missing):
		return "", fence.Pass{}, &problem{Type: TypePassRequired, Title: "A pass is required", Status: http.StatusPreconditionRequired,
			Detail: "the request has no header " + missing.Key}
	case err != nil:
		return "", fence.Pass{}, invalid(err.Error())
	}
	return resource, pass, nil
}

const problemJSON = "application/problem+json"

type problem struct {
	Type     string      `json:"type"`
	Title    string      `json:"title"`
	Status   int         `json:"status"`
	Detail   string      `json:"detail,omitempty"`
	Resource string      `json:"resource,omitempty"`
	Token    fence.Token `json:"token,omitempty"`
	Stored   fence.Token `json:"stored,omitempty"`
}

func serverError(status int, detail string) *problem {
	return &problem{Type: "about:blank", Title: http.StatusText(status), Status: status, Detail: detail}
}

func invalid(detail string) *problem {
	return &problem{Type: TypeInvalidPass, Title: "Not a pass of any grant", Status: http.StatusBadRequest, Detail: strings.ToValidUTF8(detail, "?")}
}

func mayNotRaise() *problem {
	return &problem{Type: TypeMayNotRaise, Title: "The request may not raise the floor", Status: http.StatusForbidden,
		Detail: "this server does not let a request that only reads raise the floor: send it without a pass"}
}

func (p *problem) write(w http.ResponseWriter) {
	body, err := json.Marshal(p)
	if err != nil {
		panic(err) // only strings and numbers
	}
	w.Header().Set("Content-Type", problemJSON)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(p.Status)
	w.Write(append(body, '\n'))
}

// recorder holds back an answer. Only the handler's goroutine may use it.
type recorder struct {
	header    http.Header // for the handler
	sent      http.Header // as it was when the status was written
	status    int         // 0 until it was written
	body      bytes.Buffer
	abandoned bool // http.TimeoutHandler has given up a handler that goes on
}

func (r *recorder) Header() http.Header { return r.header }

func (r *recorder) WriteHeader(status int) {
	if r.status != 0 || status < 200 { // informational ones are dropped
		return
	}
	r.status, r.sent = status, r.header.Clone()
	if status == http.StatusServiceUnavailable { // what http.TimeoutHandler answers
		pcs := make([]uintptr, 256) // each middleware between adds some
		frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
		for more := true; more && !r.abandoned; {
			var f runtime.Frame
			f, more = frames.Next()
			r.abandoned = f.Function == "net/http.(*timeoutHandler).ServeHTTP"
		}
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	return r.body.Write(p)
}

func (r *recorder) send(w http.ResponseWriter) {
	r.WriteHeader(http.StatusOK)
	maps.Copy(w.Header(), r.sent)
	w.Header()[HeaderToken] = r.header[HeaderToken]
	w.WriteHeader(r.status)
	w.Write(r.body.Bytes())
}
