package fencetest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/fence"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// store is the state that the guards of several processes share.
type store struct {
	mu     sync.Mutex
	floors map[string]fence.Token
	order  []string // insertion order of floors, if the guard evicts
	texts  map[string]string
	writes int
}

// mutant is a guard with at most one of the mistakes typical of a first attempt.
type mutant struct {
	*store
	wrong func(*mutant)

	key   func(resource string) string
	next  func(resource string, stored fence.Token, pass fence.Pass) (fence.Token, error)
	times func(writes int) int        // how often a write is applied
	done  func(context.Context) error // the result of a call whose context is done

	evicts   bool // only the newest floors are kept
	raiseGap bool // the check and the raise are not atomic

	noRaise         bool // Raise checks the pass but stores nothing
	anyRaise        bool // Raise accepts stale passes
	gap             bool // the check and the write are not atomic
	ignoresContext  bool // a canceled context is ignored
	appliesRejected bool // a rejected write is applied anyway
	hides           int  // every nth rejection is reported as success; 0 for never
	rejections      int

	// What a failed write leaves behind, and how its error is reported.
	failText, failFloor bool
	failError           func(error) error
	// What an interrupted write leaves behind.
	killText, killFloor bool

	localFloors map[string]fence.Token // per-process floors
	localMu     *sync.Mutex            // per-process mutex
}

func newMutant(wrong func(*mutant)) *mutant {
	return (&store{floors: map[string]fence.Token{}, texts: map[string]string{}}).guard(wrong)
}

func (s *store) guard(wrong func(*mutant)) *mutant {
	m := &mutant{
		store: s, wrong: wrong,
		key: func(resource string) string { return resource }, next: fence.Next, times: func(int) int { return 1 },
		failError: func(err error) error { return err }, done: context.Context.Err,
	}
	wrong(m)
	return m
}

func (m *mutant) Another() (Subject, error) { return m.guard(m.wrong), nil }

func (m *mutant) Write(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return m.apply(ctx, resource, pass, m.next, text, func(key string, next fence.Token) error {
		if _, ok := m.floors[key]; m.evicts && !ok {
			if m.order = append(m.order, key); len(m.order) > 2000 {
				delete(m.floors, m.order[0])
				m.order = m.order[1:]
			}
		}
		m.floor()[key] = next
		m.writes++
		m.texts[key] += strings.Repeat(text, m.times(m.writes))
		return nil
	})
}

func (m *mutant) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	next := m.next
	if m.anyRaise {
		next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
			n, err := m.next(r, stored, p)
			if errors.As(err, new(*fence.StaleError)) {
				err = nil
			}
			return n, err
		}
	}
	return m.apply(ctx, resource, pass, next, "", func(key string, next fence.Token) error {
		if m.raiseGap {
			m.mu.Unlock()
			runtime.Gosched()
			m.mu.Lock()
		}
		if !m.noRaise {
			m.floor()[key] = next
		}
		return nil
	})
}

func (m *mutant) Fail(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return m.broken(ctx, resource, pass, text, m.failText, m.failFloor, m.failError(errors.New("the disk is full")))
}

func (m *mutant) Interrupt(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return m.broken(ctx, resource, pass, text, m.killText, m.killFloor, errors.New("killed"))
}

func (m *mutant) broken(ctx context.Context, resource string, pass fence.Pass, text string, keepsText, keepsFloor bool, err error) error {
	return m.apply(ctx, resource, pass, m.next, text, func(key string, next fence.Token) error {
		if keepsFloor {
			m.floor()[key] = next
		}
		if keepsText {
			m.texts[key] += text
		}
		return err
	})
}

func (m *mutant) floor() map[string]fence.Token {
	if m.localFloors != nil {
		return m.localFloors
	}
	return m.floors
}

func (m *mutant) apply(ctx context.Context, resource string, pass fence.Pass, check func(string, fence.Token, fence.Pass) (fence.Token, error),
	text string, commit func(string, fence.Token) error) error {
	if ctx.Err() != nil && !m.ignoresContext {
		return m.done(ctx)
	}
	key := m.key(resource)
	if m.localMu != nil {
		m.localMu.Lock()
		defer m.localMu.Unlock()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	next, err := check(resource, m.floor()[key], pass)
	if err != nil {
		if m.appliesRejected {
			m.texts[key] += text
		}
		if m.rejections++; m.hides > 0 && m.rejections%m.hides == 0 {
			return nil
		}
		return err
	}
	if m.gap || m.localMu != nil {
		m.mu.Unlock()
		runtime.Gosched()
		m.mu.Lock()
	}
	return commit(key, next)
}

func (m *mutant) Read(_ context.Context, resource string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.texts[m.key(resource)], nil
}

// failingChecks runs the checks selected by among against a faulty guard, and returns the names
// of those that fail.
func failingChecks(t *testing.T, wrong func(*mutant), among func(name string) bool) []string {
	var names []string
	for _, c := range checks {
		if !among(c.name) {
			continue
		}
		s, err := newAlternating(newMutant(wrong))
		if err != nil {
			t.Fatal(err)
		}
		if err := c.run(t.Context(), s); err != nil {
			names = append(names, c.name)
		}
	}
	return names
}

func TestCorrectGuardPasses(t *testing.T) {
	t.Run("with rollback", func(t *testing.T) {
		Run(t, func(*testing.T) Subject { return newMutant(func(*mutant) {}) })
	})
	t.Run("without rollback", func(t *testing.T) {
		Run(t, func(*testing.T) Subject { return newMutant(func(m *mutant) { m.failText, m.failFloor = true, true }) })
	})
}

func stale(resource string, stored fence.Token, pass fence.Pass) error {
	return &fence.StaleError{Resource: resource, Token: pass.Token, Stored: stored}
}

// comparedAs makes the guard convert tokens with form before comparing them.
func comparedAs(form func(fence.Token) fence.Token) func(*mutant) {
	return func(m *mutant) {
		m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
			if _, err := fence.Next(r, 0, p); err != nil {
				return stored, err
			}
			if form(p.Token) < form(stored) {
				return stored, stale(r, stored, p)
			}
			return max(stored, p.Floor), nil
		}
	}
}

// TestFaultyGuardsFail checks that each common mistake is caught by the check designed for it.
func TestFaultyGuardsFail(t *testing.T) {
	for _, c := range []struct {
		mistake string
		by      string
		wrong   func(*mutant)
	}{
		{"nothing is checked", "LowerToken", func(m *mutant) {
			m.next = func(_ string, _ fence.Token, p fence.Pass) (fence.Token, error) { return p.Floor, nil }
		}},
		{"the holder's second write is rejected", "SameTokenAgain", func(m *mutant) {
			m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
				if p.Token <= stored {
					return stored, stale(r, stored, p)
				}
				return fence.Next(r, stored, p)
			}
		}},
		{"the token is stored instead of the floor", "SharedFloors", func(m *mutant) {
			m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
				if _, err := fence.Next(r, stored, p); err != nil {
					return stored, err
				}
				return max(stored, p.Token), nil
			}
		}},
		{"the floor decreases", "FloorNeverFalls", func(m *mutant) {
			m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
				if _, err := fence.Next(r, stored, p); err != nil {
					return stored, err
				}
				return p.Floor, nil
			}
		}},
		{"invalid passes are accepted", "InvalidPass", func(m *mutant) {
			m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
				if p.Token < stored {
					return stored, stale(r, stored, p)
				}
				return max(stored, p.Floor), nil
			}
		}},
		{"the error does not say what is stored", "LowerToken", func(m *mutant) {
			m.next = func(r string, stored fence.Token, p fence.Pass) (fence.Token, error) {
				next, err := fence.Next(r, stored, p)
				if errors.As(err, new(*fence.StaleError)) {
					err = stale(r, 0, p)
				}
				return next, err
			}
		}},
		{"one floor for all resources", "ResourcesApart", func(m *mutant) { m.key = func(string) string { return "" } }},
		{"names end at a NUL", "OddNames", func(m *mutant) {
			m.key = func(r string) string { r, _, _ = strings.Cut(r, "\x00"); return r }
		}},
		{"names are truncated", "OddNames", func(m *mutant) { m.key = func(r string) string { return r[:min(len(r), 255)] } }},
		{"names ignore case", "OddNames", func(m *mutant) { m.key = strings.ToLower }},
		{"names ignore trailing spaces", "OddNames", func(m *mutant) { m.key = strings.TrimSpace }},
		{"Raise stores nothing", "RaiseAlone", func(m *mutant) { m.noRaise = true }},
		{"Raise accepts stale passes", "RaiseStale", func(m *mutant) { m.anyRaise = true }},
		{"check, then write", "Concurrent", func(m *mutant) { m.gap = true }},
		{"check, then write, with a shared lock", "ConcurrentShared", func(m *mutant) { m.gap = true }},
		{"check, then write, around a raise", "ConcurrentRaise", func(m *mutant) { m.gap = true }},
		{"check, then raise", "ConcurrentRaise", func(m *mutant) { m.raiseGap = true }},
		{"only the newest floors are kept", "Concurrent", func(m *mutant) { m.evicts = true }},
		{"each process has its own mutex", "Concurrent", func(m *mutant) { m.localMu = new(sync.Mutex) }},
		{"floors are kept per process", "LowerToken", func(m *mutant) { m.localFloors = map[string]fence.Token{} }},
		{"tokens are compared as float32", "NeighbouringTokens", comparedAs(func(t fence.Token) fence.Token { return fence.Token(float32(t)) })},
		{"tokens are compared as 32-bit integers", "NeighbouringTokens", comparedAs(func(t fence.Token) fence.Token { return t & math.MaxUint32 })},
		{"tokens are compared with 14 digits", "NeighbouringTokens", comparedAs(func(t fence.Token) fence.Token {
			f, _ := strconv.ParseFloat(fmt.Sprintf("%.14g", float64(t)), 64)
			return fence.Token(f)
		})},
		{"a rejected write is applied", "LowerToken", func(m *mutant) { m.appliesRejected = true }},
		{"one rejection in a thousand is reported as success", "Concurrent", func(m *mutant) { m.hides = 1000 }},
		{"a write is applied ten times", "FirstWrite", func(m *mutant) { m.times = func(int) int { return 10 } }},
		{"one write in a thousand is applied twice", "Concurrent", func(m *mutant) {
			m.times = func(writes int) int {
				if writes%1000 == 0 {
					return 2
				}
				return 1
			}
		}},
		{"a failed write that was undone keeps its floor", "Failed", func(m *mutant) { m.failFloor = true }},
		{"a failed write that was not undone keeps no floor", "Failed", func(m *mutant) { m.failText = true }},
		{"a failed write is reported as successful", "Failed", func(m *mutant) { m.failError = func(error) error { return nil } }},
		{"a failed write is reported as rejected", "Failed", func(m *mutant) {
			m.failError = func(error) error { return stale("r", 9, exclusive(9)) }
		}},
		{"a killed write leaves its floor", "Interrupted", func(m *mutant) { m.killFloor = true }},
		{"a killed write leaves its text", "Interrupted", func(m *mutant) { m.killText = true }},
		{"a canceled context is ignored", "Canceled", func(m *mutant) { m.ignoresContext = true }},
		{"an expired context is taken for success", "Canceled", func(m *mutant) { m.done = succeedsOn(context.DeadlineExceeded) }},
		{"another call's error is taken for success", "Canceled", func(m *mutant) { m.done = succeedsOn(fence.ErrInvalidPass) }},
	} {
		t.Run(c.mistake, func(t *testing.T) {
			if got := failingChecks(t, c.wrong, func(name string) bool { return name == c.by }); len(got) == 0 {
				t.Errorf("%s misses the mistake; these checks catch it: %v", c.by, failingChecks(t, c.wrong, func(string) bool { return true }))
			}
		})
	}
}

// succeedsOn returns a mutant's done function that takes a certain cause for the store's confirmation.
func succeedsOn(cause error) func(context.Context) error {
	return func(ctx context.Context) error {
		if errors.Is(context.Cause(ctx), cause) {
			return nil
		}
		return ctx.Err()
	}
}

// TestWrongContextErrors checks that only RunContextErrors rejects a safe guard whose errors are imprecise.
func TestWrongContextErrors(t *testing.T) {
	for mistake, done := range map[string]func(context.Context) error{
		"only the context's error": context.Context.Err,
		"only the cause":           context.Cause,
		"a private error":          succeedsOn(errors.New("already applied")),
		"any cause":                func(ctx context.Context) error { return errors.Join(ctx.Err(), context.Cause(ctx)) },
	} {
		wrong := func(m *mutant) { m.done = done }
		if contextErrors(t.Context(), newMutant(wrong)) == nil {
			t.Errorf("%s: RunContextErrors misses the mistake", mistake)
		}
		if err := canceled(t.Context(), newMutant(wrong)); err != nil {
			t.Errorf("%s: Run rejects the guard: %v", mistake, err)
		}
	}
}
