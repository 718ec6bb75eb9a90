package fence_test

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/fencetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestNext(t *testing.T) {
	const top = fence.MaxToken
	for _, c := range []struct {
		stored, token, floor fence.Token
		want                 fence.Token
		stale, invalid       bool
	}{
		{stored: 0, token: 1, floor: 1, want: 1},
		{stored: 5, token: 5, floor: 5, want: 5},
		{stored: 5, token: 6, floor: 6, want: 6},
		{stored: 5, token: 9, floor: 3, want: 5},
		{stored: 5, token: 9, floor: 7, want: 7},
		{stored: 0, token: top, floor: top, want: top},
		{stored: 5, token: 4, floor: 4, want: 5, stale: true},
		{stored: top, token: top - 1, floor: 1, want: top, stale: true},
		{stored: 5, token: 0, floor: 0, want: 5, invalid: true},
		{stored: 5, token: 6, floor: 0, want: 5, invalid: true},
		{stored: 5, token: 6, floor: 7, want: 5, invalid: true},
		{stored: 5, token: top + 1, floor: 1, want: 5, invalid: true},
		{stored: 5, token: math.MaxUint64, floor: math.MaxUint64, want: 5, invalid: true},
	} {
		got, err := fence.Next("r", c.stored, fence.Pass{Token: c.token, Floor: c.floor})
		var stale *fence.StaleError
		isStale := errors.As(err, &stale)
		if got != c.want || isStale != c.stale || errors.Is(err, fence.ErrInvalidPass) != c.invalid || (err != nil) != (c.stale || c.invalid) {
			t.Errorf("Next(stored %d, token %d, floor %d) = %d, %v", c.stored, c.token, c.floor, got, err)
		}
		if isStale && *stale != (fence.StaleError{Resource: "r", Token: c.token, Stored: c.stored}) {
			t.Errorf("%+v", *stale)
		}
	}
}

// cells is a Memory that guards one string per resource.
type cells struct {
	fence.Memory
	mu    sync.Mutex
	texts map[string]string
}

func (c *cells) add(resource, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.texts[resource] += text
}

func (c *cells) Write(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return c.Memory.Write(ctx, resource, pass, func() error { c.add(resource, text); return nil })
}

func (c *cells) Fail(ctx context.Context, resource string, pass fence.Pass, text string) error {
	return c.Memory.Write(ctx, resource, pass, func() error { c.add(resource, text); return errors.New("full") })
}

func (c *cells) Another() (fencetest.Subject, error) { return c, nil }

func (c *cells) Read(_ context.Context, resource string) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.texts[resource], nil
}

func TestMemoryMeetsTheContract(t *testing.T) {
	newSubject := func(*testing.T) fencetest.Subject { return &cells{texts: map[string]string{}} }
	fencetest.Run(t, newSubject)
	fencetest.RunContextErrors(t, newSubject)
}

func exclusive(token fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: token} }

// TestMemoryKeepsFloorAfterFailedWrite checks that a lower token cannot overwrite a failed write,
// whose effects cannot be undone.
func TestMemoryKeepsFloorAfterFailedWrite(t *testing.T) {
	full := errors.New("full")
	for what, write := range map[string]func() error{
		"an error": func() error { return full },
		"a panic":  func() error { panic(full) },
	} {
		var guard fence.Memory
		err := func() (err error) {
			defer func() {
				if p := recover(); p != nil {
					err = p.(error)
				}
			}()
			return guard.Write(t.Context(), "r", exclusive(8), write)
		}()
		if err != full {
			t.Errorf("%s: %v, want the write's error", what, err)
		}
		var stale *fence.StaleError
		if err := guard.Write(t.Context(), "r", exclusive(7), func() error { return nil }); !errors.As(err, &stale) {
			t.Errorf("%s: a write by 7 after one by 8: %v", what, err)
		}
		if err := guard.Write(t.Context(), "r", exclusive(8), func() error { return nil }); err != nil {
			t.Errorf("%s: 8 again: %v", what, err)
		}
	}
}

// TestMemoryWaitIsCancelable checks that a caller can stop waiting for a write that never finishes.
func TestMemoryWaitIsCancelable(t *testing.T) {
	gone := errors.New("the caller gave up")
	for what, wait := range map[string]func(context.Context, *fence.Memory) error{
		"Write": func(ctx context.Context, m *fence.Memory) error {
			return m.Write(ctx, "r", exclusive(9), func() error { t.Error("the write ran"); return nil })
		},
		"WriteAll": func(ctx context.Context, m *fence.Memory) error {
			return m.WriteAll(ctx, map[string]fence.Pass{"q": exclusive(9), "r": exclusive(9)}, func() error { t.Error("the write ran"); return nil })
		},
		"Raise": func(ctx context.Context, m *fence.Memory) error { return m.Raise(ctx, "r", exclusive(9)) },
		"Reset": func(ctx context.Context, m *fence.Memory) error { return m.Reset(ctx, "r", 0) },
	} {
		t.Run(what, func(t *testing.T) {
			var guard fence.Memory
			err := guard.Write(t.Context(), "r", exclusive(8), func() error {
				ctx, cancel := context.WithCancelCause(t.Context())
				ended := make(chan error)
				go func() { ended <- wait(ctx, &guard) }()
				cancel(gone)
				if err := <-ended; !errors.Is(err, gone) || !errors.Is(err, context.Canceled) {
					t.Errorf("%v, want the context's error and its cause", err)
				}
				return nil
			})
			if err != nil || guard.Stored("r") != 8 || guard.Stored("q") != 0 {
				t.Errorf("%v, stored %d and %d", err, guard.Stored("r"), guard.Stored("q"))
			}
		})
	}
}

// TestMemoryWriteAll checks that WriteAll is all-or-nothing and that two writers never deadlock.
func TestMemoryWriteAll(t *testing.T) {
	var guard fence.Memory
	var group sync.WaitGroup
	wrote := 0 // protected by the guard
	writeBoth := func(ctx context.Context, one, two string) error {
		return guard.WriteAll(ctx, map[string]fence.Pass{one: exclusive(5), two: exclusive(5)}, func() error { wrote++; return nil })
	}
	for i := range 4 {
		group.Go(func() {
			for range 1000 {
				one, two := "a", "b"
				if i%2 == 1 {
					one, two = two, one
				}
				if err := writeBoth(t.Context(), one, two); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	if guard.Stored("a") != 5 || guard.Stored("b") != 5 || wrote != 4000 {
		t.Errorf("stored %d and %d after %d writes", guard.Stored("a"), guard.Stored("b"), wrote)
	}

	for what, passes := range map[string]map[string]fence.Pass{
		"one is stale":   {"c": exclusive(9), "a": exclusive(1)},
		"one is invalid": {"c": exclusive(9), "d": {}},
		"none":           nil,
	} {
		err := guard.WriteAll(t.Context(), passes, func() error { t.Errorf("%s: the write ran", what); return nil })
		var stale *fence.StaleError
		if !errors.As(err, &stale) && !errors.Is(err, fence.ErrInvalidPass) || guard.Stored("c") != 0 {
			t.Errorf("%s: %v; stored %d", what, err, guard.Stored("c"))
		}
	}
}

// TestMemoryReset checks that Reset readmits valid holders after a bogus pass has locked them out.
func TestMemoryReset(t *testing.T) {
	var guard fence.Memory
	if err := guard.Raise(t.Context(), "r", exclusive(fence.MaxToken)); err != nil {
		t.Fatal(err)
	}
	if err := guard.Reset(t.Context(), "r", 8); err != nil {
		t.Fatal(err)
	}
	if err := guard.Raise(t.Context(), "r", exclusive(7)); !errors.As(err, new(*fence.StaleError)) {
		t.Errorf("7 after a reset to 8: %v", err)
	}
	if err := guard.Raise(t.Context(), "r", exclusive(8)); err != nil {
		t.Errorf("8 after a reset to 8: %v", err)
	}
}

// TestMemoryResourcesAreIndependent checks that a write to one resource can use another resource.
func TestMemoryResourcesAreIndependent(t *testing.T) {
	var guard fence.Memory
	pass := fence.Pass{Token: 1, Floor: 1}
	err := guard.Write(t.Context(), "a", pass, func() error { return guard.Raise(t.Context(), "b", pass) })
	if err != nil || guard.Stored("a") != 1 || guard.Stored("b") != 1 {
		t.Errorf("%v, stored %d and %d", err, guard.Stored("a"), guard.Stored("b"))
	}
}

func BenchmarkMemory(b *testing.B) {
	var guard fence.Memory
	pass := fence.Pass{Token: 1, Floor: 1}
	write := func() error { return nil }
	b.ReportAllocs()
	for b.Loop() {
		if err := guard.Write(b.Context(), "r", pass, write); err != nil {
			b.Fatal(err)
		}
	}
}

func TestAnotherResourcesPassAdvisesFor(t *testing.T) {
	_, err := fence.Next("daily.txt", 0, exclusive(7).For("reports"))
	const advice = `it is for "reports"; if that lock guards this resource, present pass.For("daily.txt")`
	if !errors.Is(err, fence.ErrInvalidPass) || !strings.Contains(err.Error(), advice) {
		t.Errorf("Next = %v, want ErrInvalidPass with both names and the advice", err)
	}
}

func TestPassInJSONHasOnlyItsNumbers(t *testing.T) {
	const want = `{"Token":7,"Floor":7}`
	if got, err := json.Marshal(exclusive(7).For("reports")); err != nil || string(got) != want {
		t.Errorf("Marshal = %s, %v; want %s", got, err, want)
	}
}
