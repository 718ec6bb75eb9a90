// Package fencetest has the tests that every guard must pass: the guards of
// this project and those that users write for their own stores.
//
//	func TestGuard(t *testing.T) {
//		fencetest.Run(t, func(t *testing.T) fencetest.Subject { return open(t) })
//	}
//
// These guards are wrong, and the suite refuses each of them:
//
//   - nothing is checked, or any pass will do
//   - the holder's second write is refused
//   - a shared lock's token is stored in place of its floor
//   - the floor falls
//   - Raise stores nothing, or does not refuse a stale pass
//   - the error does not say what is stored
//   - one floor for all resources; names that are cut, that end at a NUL,
//     ignore case or the spaces at the end
//   - floors are kept per process, or each process has a mutex of its own
//   - floors are kept of the last 2,000 resources only
//   - tokens are compared as float32, as integers of 32 bits, or stored with 14
//     digits
//   - check and write are two steps, or check and raise
//   - a refused write happens nevertheless, or is now and then told as done
//   - a write is applied ten times, or sometimes a second time
//   - a failed write that was undone keeps its floor
//   - a failed write that was not undone keeps no floor
//   - a failed write is told as done, or as refused
//   - a killed write leaves its floor, or its text
//   - an ended context is ignored
//
// It cannot see what a store loses in a crash or a fail-over, or after a time
// (floors must not expire) or many more resources; nor writers that go around the
// guard.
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

	"github.com/distlock/distlock/fence"
)

// Subject is the guard under test, with a store that keeps one text per
// resource. All methods may be called from any goroutine.
type Subject interface {
	// Guard's Write adds the text to the end of the resource's text: so the text
	// shows each write that has happened, how often, and in which order.
	fence.Guard[string]
	// Read returns the resource's text, "" for one never written.
	Read(ctx context.Context, resource string) (string, error)
	// Fail is a Write that fails as late as a write can in this store: it makes
	// its change, and then has an error, which Fail returns.
	Fail(ctx context.Context, resource string, pass fence.Pass, text string) error
	// Another makes another guard for the same store, as another process does. It
	// shares nothing with the first that two processes could not share. Only a
	// guard of what lives and ends in one process may return itself.
	Another() (Subject, error)
}

// Interrupter is a Subject that can die half way. Implement it for every store
// in which the check and the write are separate steps.
type Interrupter interface {
	Subject
	// Interrupt begins a Write that would succeed, and breaks off after the check
	// and the write, before both are committed, as if the process had been killed
	// there. It returns an error.
	Interrupt(ctx context.Context, resource string, pass fence.Pass, text string) error
}

// Races is how many races between writers Run makes; of each other kind of race it
// makes a tenth. Fewer take less time, and miss mistakes that show once in a thousand
// writes or after 2,000 resources.
var Races = 2_500

// abreast is how many races run at a time, each on its own resource: it keeps
// a store busy that syncs for several writers at once.
const abreast = 8

// Run runs every test of the contract, each on its own subject, made by open,
// and on another guard for its store, in turns. open ends its subject, and all
// that Another has made, by t.Cleanup.
func Run(t *testing.T, open func(t *testing.T) Subject) {
	t.Helper()
	for _, c := range checks {
		t.Run(c.name, func(t *testing.T) {
			s, err := inTurns(open(t))
			if err == nil {
				err = c.run(t.Context(), s)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// turns is two guards of one store: each call goes to the other one than the
// call before.
type turns struct {
	Subject // the first
	other   Subject
	calls   atomic.Uint64
}

func inTurns(s Subject) (Subject, error) {
	other, err := s.Another()
	if err != nil {
		return nil, err
	}
	return &turns{Subject: s, other: other}, nil
}

func (t *turns) next() Subject {
	if t.calls.Add(1)%2 == 1 {
		return t.Subject
	}
	return t.other
}

func (t *turns) Write(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return t.next().Write(ctx, resource, pass, text)
}

func (t *turns) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	return t.next().Raise(ctx, resource, pass)
}

func (t *turns) Read(ctx context.Context, resource string) (string, error) {
	return t.next().Read(ctx, resource)
}

func (t *turns) Fail(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return t.next().Fail(ctx, resource, pass, text)
}

// checks are the tests of the contract. They return an error instead of failing
// a test, so that this package's own tests can run them against wrong guards.
var checks = []struct {
	name string
	run  func(context.Context, Subject) error
}{
	{"FirstWrite", firstWrite},
	{"SameTokenAgain", sameTokenAgain},
	{"HigherToken", higherToken},
	{"NeighbouringTokens", neighbouringTokens},
	{"LowerToken", lowerToken},
	{"RaiseAlone", raiseAlone},
	{"RaiseStale", raiseStale},
	{"InvalidPass", invalidPass},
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

// exclusive is the pass of an exclusive lock's grant.
func exclusive(token fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: token} }

// shared is the pass of a shared lock's grant.
func shared(token, floor fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: floor} }

// script runs steps in order on one resource and stops at the first failure.
type script struct {
	ctx      context.Context
	s        Subject
	resource string
	err      error
}

func on(ctx context.Context, s Subject, resource string) *script {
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

// refused expects a write to be refused as stale, by a floor of stored.
func (c *script) refused(pass fence.Pass, stored fence.Token) *script {
	if c.err == nil {
		c.stale("Write", c.s.Write(c.ctx, c.resource, pass, "stale"), pass, stored)
	}
	return c
}

func (c *script) raiseRefused(pass fence.Pass, stored fence.Token) *script {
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
		c.fail("%s(%v) was accepted, over a stored floor of %d", what, pass, stored)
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
	return on(ctx, s, "r").reads("").write(exclusive(7), "a").reads("a").err
}

func sameTokenAgain(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").write(exclusive(7), "a").write(exclusive(7), "b").reads("ab").
		raise(exclusive(7)).write(exclusive(7), "c").reads("abc").err
}

func higherToken(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").write(exclusive(7), "a").write(exclusive(8), "b").reads("ab").
		write(exclusive(fence.MaxToken), "c").reads("abc").refused(exclusive(8), fence.MaxToken).err
}

// neighbouringTokens differ by 1 where numbers with fewer digits than tokens
// are equal: floats of 32 bits, integers of 32 bits, 14 decimal digits.
func neighbouringTokens(ctx context.Context, s Subject) error {
	for _, token := range []fence.Token{1 << 24, 1<<31 - 1, 1<<32 - 1, 1 << 32, 1e15, 1 << 52, fence.MaxToken - 2, fence.MaxToken - 1} {
		if err := on(ctx, s, token.String()).write(exclusive(token), "a").write(exclusive(token+1), "b").
			refused(exclusive(token), token+1).raiseRefused(exclusive(token), token+1).write(exclusive(token+1), "c").reads("abc").
			err; err != nil {
			return err
		}
	}
	return nil
}

func lowerToken(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").write(exclusive(7), "a").refused(exclusive(6), 7).refused(exclusive(1), 7).reads("a").
		write(exclusive(7), "b").reads("ab").err
}

func raiseAlone(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").raise(exclusive(7)).reads("").refused(exclusive(6), 7).reads("").
		write(exclusive(7), "a").raise(exclusive(9)).reads("a").refused(exclusive(7), 9).reads("a").err
}

func raiseStale(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").write(exclusive(7), "a").raiseRefused(exclusive(6), 7).
		raise(exclusive(8)).raiseRefused(exclusive(7), 8).reads("a").err
}

func invalidPass(ctx context.Context, s Subject) error {
	c := on(ctx, s, "r")
	for _, p := range []fence.Pass{{}, {Token: 0, Floor: 1}, {Token: 5, Floor: 0}, {Token: 5, Floor: 6}, exclusive(fence.MaxToken + 1)} {
		c.invalid(p)
	}
	// None of them has changed anything.
	return c.reads("").write(exclusive(1), "a").reads("a").err
}

// sharedFloors is a semaphore of three, one of whose holders is replaced: the
// other two go on beside the new one.
func sharedFloors(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").
		write(shared(3, 3), "a").write(shared(4, 3), "b").write(shared(5, 3), "c").
		// Any order is right while all three hold.
		write(shared(3, 3), "d").write(shared(5, 3), "e").write(shared(4, 3), "f").reads("abcdef").
		// 3 is lost; when 6 is granted the lowest live token is 4.
		write(shared(6, 4), "g").refused(shared(3, 3), 4).reads("abcdefg").
		write(shared(4, 3), "h").write(shared(5, 3), "i").write(shared(6, 4), "j").reads("abcdefghij").
		raise(shared(7, 6)).refused(shared(5, 3), 6).write(shared(6, 4), "k").reads("abcdefghijk").err
}

func floorNeverFalls(ctx context.Context, s Subject) error {
	return on(ctx, s, "r").write(exclusive(7), "a").
		// A pass with an older floor may write, and may not lower the floor.
		write(shared(9, 2), "b").refused(exclusive(6), 7).
		raise(shared(9, 2)).refused(exclusive(6), 7).reads("ab").err
}

func resourcesApart(ctx context.Context, s Subject) error {
	if err := on(ctx, s, "a").write(exclusive(9), "9").err; err != nil {
		return err
	}
	if err := on(ctx, s, "b").reads("").write(exclusive(3), "3").reads("3").err; err != nil {
		return err
	}
	return on(ctx, s, "a").reads("9").refused(exclusive(3), 9).err
}

// oddNames: every name is its own resource, whatever its bytes mean in the
// store's language.
func oddNames(ctx context.Context, s Subject) error {
	names := []string{
		" ", "a ", "A", "a", "a/b", "../a", ".", `it's "quoted" \ back`, "'; DROP TABLE fence; --", "a\x00b", "a\x00", "%s%n", "*", "{a}:b",
		"line\nbreak", "ключ", "🔒", "e\u0301", "é", strings.Repeat("n", 10<<10), strings.Repeat("n", 10<<10-1) + "m",
	}
	for i, name := range names {
		if err := on(ctx, s, name).reads("").write(exclusive(fence.Token(100+i)), name).err; err != nil {
			return err
		}
	}
	for i, name := range names {
		token := fence.Token(100 + i)
		if err := on(ctx, s, name).reads(name).refused(exclusive(token-1), token).reads(name).err; err != nil {
			return err
		}
	}
	return nil
}

// failedWrite: a write that fails has either not happened, and then its floor
// is not stored; or what it has done stays, and then so does its floor.
func failedWrite(ctx context.Context, s Subject) error {
	c := on(ctx, s, "r").write(exclusive(5), "a")
	if c.err != nil {
		return c.err
	}
	c.stale("Fail", s.Fail(ctx, "r", exclusive(4), "stale"), exclusive(4), 5)
	err := s.Fail(ctx, "r", exclusive(9), "half")
	switch {
	case err == nil:
		return errors.New("a write that failed returned no error")
	case isStale(err), errors.Is(err, fence.ErrInvalidPass):
		return fmt.Errorf("a write that failed was told as a refusal: %w", err)
	}
	switch text, err := s.Read(ctx, "r"); {
	case err != nil:
		return err
	case text == "a":
		return c.write(exclusive(5), "b").reads("ab").refused(exclusive(4), 5).write(exclusive(9), "c").reads("abc").err
	default:
		return c.reads("ahalf").refused(exclusive(8), 9).reads("ahalf").write(exclusive(9), "c").reads("ahalfc").err
	}
}

// interrupted: a write that dies between check and commit leaves neither its
// text nor its floor.
func interrupted(ctx context.Context, s Subject) error {
	first := s
	if t, ok := s.(*turns); ok {
		first = t.Subject
	}
	i, ok := first.(Interrupter)
	if !ok {
		return nil // check and write are one step of the store
	}
	c := on(ctx, s, "r").write(exclusive(5), "a")
	if c.err == nil {
		if err := i.Interrupt(ctx, "r", exclusive(9), "half"); err == nil {
			return errors.New("an interrupted write returned no error")
		}
	}
	return c.reads("a").write(exclusive(5), "b").reads("ab").refused(exclusive(4), 5).write(exclusive(9), "c").reads("abc").err
}

// canceled: a context that has ended changes nothing.
func canceled(ctx context.Context, s Subject) error {
	c := on(ctx, s, "r").write(exclusive(5), "a")
	if c.err != nil {
		return c.err
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if err := s.Write(ended, "r", exclusive(9), "late"); err == nil {
		return errors.New("a write with an ended context was accepted")
	}
	if err := s.Raise(ended, "r", exclusive(9)); err == nil {
		return errors.New("a raise with an ended context was accepted")
	}
	return c.reads("a").write(exclusive(5), "b").reads("ab").err
}

// concurrent lets writers race, each with its own token. The floors of the first
// races are still there after the last.
func concurrent(ctx context.Context, s Subject) error {
	if err := races(ctx, s, Races, race); err != nil {
		return err
	}
	for round := range Races / 40 {
		if err := on(ctx, s, raceName(int64(round+1))).refused(exclusive(fence.MaxToken-1), fence.MaxToken).err; err != nil {
			return fmt.Errorf("after %d other resources: %w", Races, err)
		}
	}
	return nil
}

// concurrentShared lets the holders of a semaphore race, while one of them is
// replaced.
func concurrentShared(ctx context.Context, s Subject) error {
	return races(ctx, s, Races/10, raceShared)
}

// concurrentRaise lets a holder raise the floor and read, while the holder
// before it writes late, or raises late.
func concurrentRaise(ctx context.Context, s Subject) error {
	if err := races(ctx, s, Races/10, raceRaise); err != nil {
		return err
	}
	return races(ctx, s, Races/10, raceLateRaise)
}

// races runs n races, several at a time, each on its own resource, until one
// fails.
func races(ctx context.Context, s Subject, n int, race func(context.Context, Subject, string) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var (
		rounds atomic.Int64
		group  sync.WaitGroup
	)
	for range abreast {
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

// concurrently calls do(0) to do(n-1) at the same moment, started in random order, and
// returns their errors by index.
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

// raceWrites writes with all passes at once, and returns the tokens in the order in which
// their writes were applied. Only a token below safe may be refused. An acknowledged
// write must be applied exactly once, and a refused write never.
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
			return nil, fmt.Errorf("the text is %.80q, which no writes make", text)
		}
		tokens = append(tokens, fence.Token(n))
		applied[fence.Token(n)]++
	}
	for i, pass := range passes {
		switch n := applied[pass.Token]; {
		case errs[i] == nil && n != 1:
			return nil, fmt.Errorf("the write of token %d was acknowledged, and happened %d times: %v", pass.Token, n, tokens)
		case errs[i] != nil && n != 0:
			return nil, fmt.Errorf("the write of token %d was refused, and happened: %v", pass.Token, tokens)
		}
	}
	return tokens, nil
}

// writers is how many take part in a race.
const writers = 4

// race lets four writers start at once, in any order. The writes that happen
// are in the order of their tokens, once each; the last is that of the highest
// token, which is never refused. They have the highest tokens that there are,
// where stores have the least room for them.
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
	return on(ctx, s, resource).refused(exclusive(fence.MaxToken-1), fence.MaxToken).err
}

// raceShared is a semaphore of three, held by 3, 4 and 5, where 6 replaces 3.
// All write at once: only 3 may be turned away, and only by 6.
func raceShared(ctx context.Context, s Subject, resource string) error {
	tokens, err := raceWrites(ctx, s, resource, 4, shared(3, 3), shared(4, 3), shared(5, 3), shared(6, 4))
	if err != nil {
		return err
	}
	if i := slices.Index(tokens, 3); i > slices.Index(tokens, 6) {
		return fmt.Errorf("token 3 wrote after its replacement, 6: %v", tokens)
	}
	return on(ctx, s, resource).refused(shared(3, 3), 4).
		write(shared(5, 3), "5.").write(shared(4, 3), "4.").err
}

// raceRaise lets 2 raise the floor and then read, while 1 writes: what 2 has
// read is still there when both are done, and what 2 writes then stays.
func raceRaise(ctx context.Context, s Subject, resource string) error {
	var late error
	var group sync.WaitGroup
	start := make(chan struct{})
	group.Go(func() {
		<-start
		late = s.Write(ctx, resource, exclusive(1), "late")
	})
	close(start)
	c := on(ctx, s, resource).raise(exclusive(2))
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
	return c.write(exclusive(2), "mine").refused(exclusive(1), 2).reads(read + "mine").err
}

// raceLateRaise lets earlier holders raise the floor while the last one writes:
// the floor is then that of the last.
func raceLateRaise(ctx context.Context, s Subject, resource string) error {
	resource += "/late" // the others are taken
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
	return on(ctx, s, resource).refused(exclusive(writers-1), writers).reads("mine").err
}
