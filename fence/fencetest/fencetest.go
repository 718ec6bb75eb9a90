// Package fencetest is the conformance suite for guards. The guards in this module pass it, and
// you can run it against a guard for your own store:
//
//	func TestGuard(t *testing.T) {
//		fencetest.Run(t, func(t *testing.T) fencetest.Subject { return open(t) })
//	}
//
// The suite detects these mistakes:
//
//   - Passes are not checked, or invalid passes are accepted.
//   - Another resource's pass is accepted.
//   - A holder's second write is rejected.
//   - A shared lock's token is stored instead of its floor.
//   - The floor decreases.
//   - Raise stores nothing, or accepts a stale pass.
//   - The error does not report the stored floor.
//   - Resources share a floor, because the name is ignored, truncated, cut at a NUL, or compared
//     without regard to case or trailing spaces.
//   - Floors are kept per process, or are protected by a per-process mutex.
//   - Only the floors of the 2,000 most recent resources are kept.
//   - Tokens are compared as float32 or as 32-bit integers, or are stored with 14 digits.
//   - The check is not atomic with the write or with the raise.
//   - A rejected write is applied anyway, or is occasionally reported as successful.
//   - A write is always or occasionally applied more than once.
//   - A failed write is undone but its floor is kept, or is not undone but its floor is discarded.
//   - A failed write is reported as successful or as rejected.
//   - An interrupted write leaves its floor or its data behind.
//   - A context that is done is ignored, always or for certain causes.
//
// [RunContextErrors] also checks the errors of canceled calls.
//
// The suite cannot detect floors that are lost in a crash or failover, that expire, or that are
// evicted only after many more resources. Nor can it detect writers that bypass the guard.
package fencetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock/fence"
)

// Subject is the guard under test, together with a store that holds one string per resource. All
// methods may be called from any goroutine.
type Subject interface {
	// Write must append its text to the resource's string, so that the string shows which writes
	// were applied, how often, and in what order.
	fence.Guard[string]
	// Read returns the resource's string, or "" if it has never been written.
	Read(ctx context.Context, resource string) (string, error)
	// Fail is a Write that fails as late as the store allows: it makes its change and then
	// encounters an error, which Fail returns.
	Fail(ctx context.Context, resource string, pass fence.Pass, text string) error
	// Another returns a second guard for the same store, as another process would create it. The
	// two must share nothing that two processes could not share. Only a guard for resources that
	// are confined to one process may return itself.
	Another() (Subject, error)
}

// Interrupter is a Subject that can simulate a crash during a write. Implement it for any store in
// which the check and the write are separate steps.
type Interrupter interface {
	Subject
	// Interrupt starts a Write that would succeed, and aborts it after the check and the write but
	// before the commit, as if the process had been killed. It returns an error.
	Interrupt(ctx context.Context, resource string, pass fence.Pass, text string) error
}

// Races is the number of races between writers that Run performs. Each other kind of race runs a
// tenth as often. A lower number is faster, but misses mistakes that show up once in a thousand
// writes or only after 2,000 resources.
var Races = 2_500

// parallelRaces is the number of races that run concurrently, each on its own resource. It keeps a
// store with group commit busy.
const parallelRaces = 8

// Run runs the conformance suite. Each test gets a new subject from open, and alternates its calls
// between that subject and a second guard from Another. open must use t.Cleanup to close the subject
// and everything that Another creates.
func Run(t *testing.T, open func(t *testing.T) Subject) {
	t.Helper()
	for _, c := range checks {
		t.Run(c.name, func(t *testing.T) {
			s, err := newAlternating(open(t))
			if err == nil {
				err = c.run(t.Context(), s)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// RunContextErrors checks the errors of calls whose context is done, as described for fence.Guard.
// Each must match ctx.Err() and an ordinary cause, but not another call's rejection or timeout. A
// guard that returns context.Cause(ctx) fails this test. It still protects its resources, so Run
// does not include the test.
func RunContextErrors(t *testing.T, open func(t *testing.T) Subject) {
	t.Helper()
	t.Run("ContextErrors", func(t *testing.T) {
		if err := contextErrors(t.Context(), open(t)); err != nil {
			t.Error(err)
		}
	})
}

// alternating sends successive calls to two guards for the same store in turn.
type alternating struct {
	Subject // the first guard
	other   Subject
	calls   atomic.Uint64
}

func newAlternating(s Subject) (Subject, error) {
	other, err := s.Another()
	if err != nil {
		return nil, err
	}
	return &alternating{Subject: s, other: other}, nil
}

func (t *alternating) next() Subject {
	if t.calls.Add(1)%2 == 1 {
		return t.Subject
	}
	return t.other
}

func (t *alternating) Write(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return t.next().Write(ctx, resource, pass, text)
}

func (t *alternating) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	return t.next().Raise(ctx, resource, pass)
}

func (t *alternating) Read(ctx context.Context, resource string) (string, error) {
	return t.next().Read(ctx, resource)
}

func (t *alternating) Fail(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return t.next().Fail(ctx, resource, pass, text)
}

// checks are the conformance tests. They return an error instead of failing a test, so that this
// package's own tests can run them against faulty guards.
var checks = []struct {
	name string
	run  func(context.Context, Subject) error
}{
	{"FirstWrite", firstWrite},
	{"SameTokenAgain", sameTokenAgain},
	{"HigherToken", higherToken},
	{"NeighbouringTokens", adjacentTokens},
	{"LowerToken", lowerToken},
	{"RaiseAlone", raiseAlone},
	{"RaiseStale", raiseStale},
	{"InvalidPass", invalidPass},
	{"AnotherResource", anotherResource},
	{"SharedFloors", sharedFloors},
	{"FloorNeverFalls", floorNeverFalls},
	{"ResourcesApart", resourcesApart},
	{"OddNames", oddNames},
	{"Failed", failedWrite},
	{"Interrupted", interrupted},
	{"Canceled", canceled},
	{"Concurrent", concurrent},
	{"ConcurrentShared", concurrentShared},
	{"ConcurrentRaise", concurrentRaise},
}

// exclusive returns the pass of an exclusive grant.
func exclusive(token fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: token} }

// shared returns the pass of a shared grant.
func shared(token, floor fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: floor} }

// script runs steps in order on one resource and stops at the first failure.
type script struct {
	ctx      context.Context
	s        Subject
	resource string
	err      error
}

func newScript(ctx context.Context, s Subject, resource string) *script {
	return &script{ctx: ctx, s: s, resource: resource}
}

func (c *script) fail(format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("resource %.40q: "+format, append([]any{c.resource}, args...)...)
	}
}

func (c *script) write(pass fence.Pass, text string) *script {
	if c.err == nil {
		if err := c.s.Write(c.ctx, c.resource, pass, text); err != nil {
			c.fail("Write(%v, %q): %w", pass, text, err)
		}
	}
	return c
}

func (c *script) raise(pass fence.Pass) *script {
	if c.err == nil {
		if err := c.s.Raise(c.ctx, c.resource, pass); err != nil {
			c.fail("Raise(%v): %w", pass, err)
		}
	}
	return c
}

// rejected expects a write to be rejected as stale, with the given stored floor.
func (c *script) rejected(pass fence.Pass, stored fence.Token) *script {
	if c.err == nil {
		c.stale("Write", c.s.Write(c.ctx, c.resource, pass, "stale"), pass, stored)
	}
	return c
}

func (c *script) raiseRejected(pass fence.Pass, stored fence.Token) *script {
	if c.err == nil {
		c.stale("Raise", c.s.Raise(c.ctx, c.resource, pass), pass, stored)
	}
	return c
}

func (c *script) stale(what string, err error, pass fence.Pass, stored fence.Token) {
	var stale *fence.StaleError
	want := fence.StaleError{Resource: c.resource, Token: pass.Token, Stored: stored}
	switch {
	case err == nil:
		c.fail("%s(%v) was accepted despite a stored floor of %d", what, pass, stored)
	case !errors.As(err, &stale):
		c.fail("%s(%v) = %w, want a *fence.StaleError", what, pass, err)
	case *stale != want:
		c.fail("%s(%v) = %+v, want %+v", what, pass, *stale, want)
	}
}

func (c *script) invalid(pass fence.Pass) *script {
	if c.err == nil {
		for what, err := range map[string]error{
			"Write": c.s.Write(c.ctx, c.resource, pass, "invalid"),
			"Raise": c.s.Raise(c.ctx, c.resource, pass),
		} {
			if !errors.Is(err, fence.ErrInvalidPass) {
				c.fail("%s(%v) = %v, want fence.ErrInvalidPass", what, pass, err)
			}
		}
	}
	return c
}

func (c *script) reads(want string) *script {
	if c.err == nil {
		text, err := c.s.Read(c.ctx, c.resource)
		if err != nil {
			c.fail("Read: %w", err)
		} else if text != want {
			c.fail("Read = %.80q, want %.80q", text, want)
		}
	}
	return c
}

func firstWrite(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").reads("").write(exclusive(7), "a").reads("a").err
}

func sameTokenAgain(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").write(exclusive(7), "a").write(exclusive(7), "b").reads("ab").
		raise(exclusive(7)).write(exclusive(7), "c").reads("abc").err
}

func higherToken(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").write(exclusive(7), "a").write(exclusive(8), "b").reads("ab").
		write(exclusive(fence.MaxToken), "c").reads("abc").rejected(exclusive(8), fence.MaxToken).err
}

// adjacentTokens uses tokens that differ by 1 but are equal at a lower precision: as 32-bit floats,
// as 32-bit integers, or with 14 decimal digits.
func adjacentTokens(ctx context.Context, s Subject) error {
	for _, token := range []fence.Token{1 << 24, 1<<31 - 1, 1<<32 - 1, 1 << 32, 1e15, 1 << 52, fence.MaxToken - 2, fence.MaxToken - 1} {
		if err := newScript(ctx, s, token.String()).write(exclusive(token), "a").write(exclusive(token+1), "b").
			rejected(exclusive(token), token+1).raiseRejected(exclusive(token), token+1).write(exclusive(token+1), "c").reads("abc").
			err; err != nil {
			return err
		}
	}
	return nil
}

func lowerToken(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").write(exclusive(7), "a").rejected(exclusive(6), 7).rejected(exclusive(1), 7).reads("a").
		write(exclusive(7), "b").reads("ab").err
}

func raiseAlone(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").raise(exclusive(7)).reads("").rejected(exclusive(6), 7).reads("").
		write(exclusive(7), "a").raise(exclusive(9)).reads("a").rejected(exclusive(7), 9).reads("a").err
}

func raiseStale(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").write(exclusive(7), "a").raiseRejected(exclusive(6), 7).
		raise(exclusive(8)).raiseRejected(exclusive(7), 8).reads("a").err
}

func invalidPass(ctx context.Context, s Subject) error {
	c := newScript(ctx, s, "r")
	for _, p := range []fence.Pass{{}, {Token: 0, Floor: 1}, {Token: 5, Floor: 0}, {Token: 5, Floor: 6}, exclusive(fence.MaxToken + 1)} {
		c.invalid(p)
	}
	// None of the invalid passes changed anything.
	return c.reads("").write(exclusive(1), "a").reads("a").err
}

// anotherResource presents a newer pass of another lock, which must not shut out the resource's holder.
func anotherResource(ctx context.Context, s Subject) error {
	own, other := exclusive(7).For("r"), exclusive(8).For("other")
	return newScript(ctx, s, "r").write(own, "a").invalid(other).write(own, "b").write(other.For("r"), "c").reads("abc").err
}

// sharedFloors replaces one holder of a three-permit semaphore. The other two must be able to keep
// writing alongside the new one.
func sharedFloors(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").
		write(shared(3, 3), "a").write(shared(4, 3), "b").write(shared(5, 3), "c").
		// Any order is allowed while all three hold the lock.
		write(shared(3, 3), "d").write(shared(5, 3), "e").write(shared(4, 3), "f").reads("abcdef").
		// 3 loses the lock. When 6 is granted, the lowest live token is 4.
		write(shared(6, 4), "g").rejected(shared(3, 3), 4).reads("abcdefg").
		write(shared(4, 3), "h").write(shared(5, 3), "i").write(shared(6, 4), "j").reads("abcdefghij").
		raise(shared(7, 6)).rejected(shared(5, 3), 6).write(shared(6, 4), "k").reads("abcdefghijk").err
}

func floorNeverFalls(ctx context.Context, s Subject) error {
	return newScript(ctx, s, "r").write(exclusive(7), "a").
		// A pass with an older floor may write, but must not lower the floor.
		write(shared(9, 2), "b").rejected(exclusive(6), 7).
		raise(shared(9, 2)).rejected(exclusive(6), 7).reads("ab").err
}

func resourcesApart(ctx context.Context, s Subject) error {
	if err := newScript(ctx, s, "a").write(exclusive(9), "9").err; err != nil {
		return err
	}
	if err := newScript(ctx, s, "b").reads("").write(exclusive(3), "3").reads("3").err; err != nil {
		return err
	}
	return newScript(ctx, s, "a").reads("9").rejected(exclusive(3), 9).err
}

// oddNames checks that every name is a separate resource, even if its bytes have a special meaning
// in the store.
func oddNames(ctx context.Context, s Subject) error {
	names := []string{
		" ", "a ", "A", "a", "a/b", "../a", ".", `it's "quoted" \ back`, "'; DROP TABLE fence; --", "a\x00b", "a\x00", "%s%n", "*", "{a}:b",
		"line\nbreak", "ключ", "🔒", "e\u0301", "é", strings.Repeat("n", 10<<10), strings.Repeat("n", 10<<10-1) + "m",
	}
	for i, name := range names {
		if err := newScript(ctx, s, name).reads("").write(exclusive(fence.Token(100+i)), name).err; err != nil {
			return err
		}
	}
	for i, name := range names {
		token := fence.Token(100 + i)
		if err := newScript(ctx, s, name).reads(name).rejected(exclusive(token-1), token).reads(name).err; err != nil {
			return err
		}
	}
	return nil
}

// failedWrite checks that a failed write leaves either both its data and its floor, or neither.
func failedWrite(ctx context.Context, s Subject) error {
	c := newScript(ctx, s, "r").write(exclusive(5), "a")
	if c.err != nil {
		return c.err
	}
	c.stale("Fail", s.Fail(ctx, "r", exclusive(4), "stale"), exclusive(4), 5)
	err := s.Fail(ctx, "r", exclusive(9), "half")
	switch {
	case err == nil:
		return errors.New("a failed write returned no error")
	case isStale(err), errors.Is(err, fence.ErrInvalidPass):
		return fmt.Errorf("a failed write was reported as a rejected pass: %w", err)
	}
	switch text, err := s.Read(ctx, "r"); {
	case err != nil:
		return err
	case text == "a":
		return c.write(exclusive(5), "b").reads("ab").rejected(exclusive(4), 5).write(exclusive(9), "c").reads("abc").err
	default:
		return c.reads("ahalf").rejected(exclusive(8), 9).reads("ahalf").write(exclusive(9), "c").reads("ahalfc").err
	}
}

// interrupted checks that a write that dies between the check and the commit leaves neither its data
// nor its floor.
func interrupted(ctx context.Context, s Subject) error {
	first := s
	if t, ok := s.(*alternating); ok {
		first = t.Subject
	}
	i, ok := first.(Interrupter)
	if !ok {
		return nil // the store checks and writes in one step
	}
	c := newScript(ctx, s, "r").write(exclusive(5), "a")
	if c.err == nil {
		if err := i.Interrupt(ctx, "r", exclusive(9), "half"); err == nil {
			return errors.New("an interrupted write returned no error")
		}
	}
	return c.reads("a").write(exclusive(5), "b").reads("ab").rejected(exclusive(4), 5).write(exclusive(9), "c").reads("abc").err
}

// doneContext is a context that is done before the call.
type doneContext struct {
	ctx     context.Context
	foreign bool // its cause would pass for the call's own result
}

// anyError matches every target of errors.Is, and so stands for the errors that the guard's package exports.
// Run does not use it, because it also matches private errors, which can never be a context's cause.
type anyError struct{}

func (anyError) Error() string { return "any error of another call" }
func (anyError) Is(error) bool { return true }

// doneContexts returns contexts that have ended in various ways. Some have one of the earlier errors as their cause, as in an errgroup.
func doneContexts(parent context.Context, earlier ...error) []doneContext {
	canceledBy := func(cause error) context.Context {
		ctx, cancel := context.WithCancelCause(parent)
		cancel(cause)
		return ctx
	}
	expiredBy := func(cause error) context.Context {
		ctx, cancel := context.WithDeadlineCause(parent, time.Unix(1, 0), cause)
		defer cancel()
		return ctx
	}
	lost := errors.New("the lock was lost")
	underLostLock, cancel := context.WithTimeout(canceledBy(lost), time.Hour)
	defer cancel()
	all := []doneContext{
		{canceledBy(nil), false},
		{underLostLock, false},
		{expiredBy(nil), false},
		{expiredBy(lost), false},
		{canceledBy(context.DeadlineExceeded), true},
	}
	for _, err := range earlier {
		if err != nil { // other checks report a missing rejection
			all = append(all, doneContext{canceledBy(err), true}, doneContext{expiredBy(err), true})
		}
	}
	return all
}

// callWhenDone writes and raises with each of doneContexts, whose causes include the guard's own rejections
// and moreCauses. Every call must fail with an error that accept allows, and must change nothing.
func callWhenDone(ctx context.Context, s Subject, moreCauses []error, accept func(doneContext, error) bool) error {
	c := newScript(ctx, s, "r").write(exclusive(5), "a")
	if c.err != nil {
		return c.err
	}
	stale, invalid := s.Write(ctx, "r", exclusive(4), "stale"), s.Write(ctx, "r", fence.Pass{}, "invalid")
	for _, done := range doneContexts(ctx, append(moreCauses, stale, invalid)...) {
		for what, err := range map[string]error{
			"Write": s.Write(done.ctx, "r", exclusive(9), "late"),
			"Raise": s.Raise(done.ctx, "r", exclusive(9)),
		} {
			switch cause := context.Cause(done.ctx); {
			case err == nil:
				c.fail("%s was accepted although its context had ended with the cause %q", what, cause)
			case !accept(done, err):
				c.fail("%s = %q with the cause %q; want an error that matches %q, and the cause unless that is another call's result", what, err, cause, done.ctx.Err())
			}
		}
	}
	return c.reads("a").write(exclusive(5), "b").reads("ab").err
}

// canceled checks that a call whose context is done fails and changes nothing, whatever the cause.
func canceled(ctx context.Context, s Subject) error {
	return callWhenDone(ctx, s, nil, func(doneContext, error) bool { return true })
}

// contextErrors implements RunContextErrors.
func contextErrors(ctx context.Context, s Subject) error {
	return callWhenDone(ctx, s, []error{anyError{}}, func(done doneContext, err error) bool {
		rejected := isStale(err) || errors.Is(err, fence.ErrInvalidPass)
		matchesCause := errors.Is(err, context.Cause(done.ctx))
		return errors.Is(err, done.ctx.Err()) && !rejected && matchesCause != done.foreign
	})
}

// concurrent races writers with different tokens, then checks that the floors from the first races
// are still stored.
func concurrent(ctx context.Context, s Subject) error {
	if err := races(ctx, s, Races, race); err != nil {
		return err
	}
	for round := range Races / 40 {
		if err := newScript(ctx, s, raceName(int64(round+1))).rejected(exclusive(fence.MaxToken-1), fence.MaxToken).err; err != nil {
			return fmt.Errorf("after %d other resources: %w", Races, err)
		}
	}
	return nil
}

// concurrentShared races the holders of a semaphore while one of them is being replaced.
func concurrentShared(ctx context.Context, s Subject) error {
	return races(ctx, s, Races/10, raceShared)
}

// concurrentRaise races a new holder against late writes and late raises by earlier holders.
func concurrentRaise(ctx context.Context, s Subject) error {
	if err := races(ctx, s, Races/10, raceRaise); err != nil {
		return err
	}
	return races(ctx, s, Races/10, raceLateRaise)
}

// races runs n races, several at a time and each on its own resource, and stops at the first failure.
func races(ctx context.Context, s Subject, n int, race func(context.Context, Subject, string) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var (
		rounds atomic.Int64
		group  sync.WaitGroup
	)
	for range parallelRaces {
		group.Go(func() {
			for ctx.Err() == nil {
				round := rounds.Add(1)
				if round > int64(n) {
					return
				}
				if err := race(ctx, s, raceName(round)); err != nil {
					stop(fmt.Errorf("race %d: %w", round, err))
				}
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

func raceName(round int64) string { return "race/" + strconv.FormatInt(round, 10) }

// concurrently starts do(0) to do(n-1) in random order, runs them concurrently, and returns their
// errors by index.
func concurrently(n int, do func(i int) error) []error {
	errs := make([]error, n)
	start := make(chan struct{})
	var group sync.WaitGroup
	for _, i := range rand.Perm(n) {
		group.Go(func() {
			<-start
			errs[i] = do(i)
		})
	}
	close(start)
	group.Wait()
	return errs
}

func isStale(err error) bool { return errors.As(err, new(*fence.StaleError)) }

// raceWrites writes with all passes concurrently, and returns the tokens in the order in which their
// writes were applied. Only tokens below safe may be rejected. An acknowledged write must be applied
// exactly once, and a rejected write must not be applied.
func raceWrites(ctx context.Context, s Subject, resource string, safe fence.Token, passes ...fence.Pass) ([]fence.Token, error) {
	errs := concurrently(len(passes), func(i int) error { return s.Write(ctx, resource, passes[i], passes[i].Token.String()+".") })
	for i, err := range errs {
		if err != nil && (!isStale(err) || passes[i].Token >= safe) {
			return nil, fmt.Errorf("token %d: %w", passes[i].Token, err)
		}
	}
	text, err := s.Read(ctx, resource)
	if err != nil {
		return nil, err
	}
	var tokens []fence.Token
	applied := make(map[fence.Token]int)
	for _, field := range strings.FieldsFunc(text, func(r rune) bool { return r == '.' }) {
		n, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("the resource contains %.80q, which these writes cannot have produced", text)
		}
		tokens = append(tokens, fence.Token(n))
		applied[fence.Token(n)]++
	}
	for i, pass := range passes {
		switch n := applied[pass.Token]; {
		case errs[i] == nil && n != 1:
			return nil, fmt.Errorf("the write with token %d was acknowledged but applied %d times: %v", pass.Token, n, tokens)
		case errs[i] != nil && n != 0:
			return nil, fmt.Errorf("the write with token %d was rejected but applied: %v", pass.Token, tokens)
		}
	}
	return tokens, nil
}

// writers is the number of writers in a race.
const writers = 4

// race starts four writers concurrently. The accepted writes must be applied once each, in token
// order, and the highest token must never be rejected. It uses the highest possible tokens, where a
// store is most likely to run out of range or precision.
func race(ctx context.Context, s Subject, resource string) error {
	var passes []fence.Pass
	for n := range fence.Token(writers) {
		passes = append(passes, exclusive(fence.MaxToken-n))
	}
	tokens, err := raceWrites(ctx, s, resource, fence.MaxToken, passes...)
	if err != nil {
		return err
	}
	if !slices.IsSorted(tokens) {
		return fmt.Errorf("a lower token wrote after a higher one: %v", tokens)
	}
	return newScript(ctx, s, resource).rejected(exclusive(fence.MaxToken-1), fence.MaxToken).err
}

// raceShared races holders 3, 4 and 5 of a three-permit semaphore against 6, which replaces 3. Only
// 3 may be rejected, and only because of 6.
func raceShared(ctx context.Context, s Subject, resource string) error {
	tokens, err := raceWrites(ctx, s, resource, 4, shared(3, 3), shared(4, 3), shared(5, 3), shared(6, 4))
	if err != nil {
		return err
	}
	if i := slices.Index(tokens, 3); i > slices.Index(tokens, 6) {
		return fmt.Errorf("token 3 wrote after its replacement, 6: %v", tokens)
	}
	return newScript(ctx, s, resource).rejected(shared(3, 3), 4).
		write(shared(5, 3), "5.").write(shared(4, 3), "4.").err
}

// raceRaise has holder 2 raise the floor and read while holder 1 writes. The data that 2 read must
// be unchanged when both are done, and 2's next write must succeed.
func raceRaise(ctx context.Context, s Subject, resource string) error {
	var late error
	var group sync.WaitGroup
	start := make(chan struct{})
	group.Go(func() {
		<-start
		late = s.Write(ctx, resource, exclusive(1), "late")
	})
	close(start)
	c := newScript(ctx, s, resource).raise(exclusive(2))
	read, err := s.Read(ctx, resource)
	group.Wait()
	switch {
	case c.err != nil:
		return c.err
	case err != nil:
		return err
	case late != nil && !isStale(late):
		return late
	}
	if c.reads(read); c.err != nil {
		return fmt.Errorf("a late write came after the raise: %w", c.err)
	}
	return c.write(exclusive(2), "mine").rejected(exclusive(1), 2).reads(read + "mine").err
}

// raceLateRaise has earlier holders raise the floor while the latest holder writes. The resulting
// floor must be the latest holder's.
func raceLateRaise(ctx context.Context, s Subject, resource string) error {
	resource += "/late" // raceRaise has already used the plain name
	errs := concurrently(writers, func(i int) error {
		token := fence.Token(i + 1)
		if token == writers {
			return s.Write(ctx, resource, exclusive(token), "mine")
		}
		if err := s.Raise(ctx, resource, exclusive(token)); !isStale(err) {
			return err
		}
		return nil
	})
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return newScript(ctx, s, resource).rejected(exclusive(writers-1), writers).reads("mine").err
}
