package redisfence_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/redisfence"
)

// These tests check what the guard sends and how it interprets replies. internal/test/suite/stores runs
// the script on real servers.

// guardReturning returns a guard whose Evaler returns reply and err.
func guardReturning(t *testing.T, reply any, err error, keys *[]string, args *[]any) *redisfence.Guard {
	return guard(t, func(_ context.Context, _ string, k []string, a ...any) (any, error) {
		if keys != nil {
			*keys, *args = k, a
		}
		return reply, err
	})
}

func guard(t *testing.T, eval redisfence.EvalFunc, options ...redisfence.Option) *redisfence.Guard {
	t.Helper()
	g, err := redisfence.New(eval, options...)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestScriptKeysAndArguments(t *testing.T) {
	var keys []string
	var args []any
	g := guardReturning(t, []any{"done", "OK", int64(1)}, nil, &keys, &args)
	for range 2 {
		replies, err := g.Do(t.Context(), "orders/42", fence.Pass{Token: 9, Floor: 8},
			redisfence.Do("SET", g.Key("orders/42", "total"), 50), redisfence.Do("HSET", g.Key("orders/42", "by"), "who", "alice"))
		if err != nil || !reflect.DeepEqual(replies, []any{"OK", int64(1)}) {
			t.Errorf("%v, %v", replies, err)
		}
		id := keys[1]
		if want := []string{"fence:{orders/42}", id, "{orders/42}:total", "{orders/42}:by"}; !reflect.DeepEqual(keys, want) || !strings.HasPrefix(id, "fence:{orders/42}:write:") {
			t.Errorf("keys %q, want %q", keys, want)
		}
		if want := []any{1, "9", "8", 60000, "SET", 1, 50, "HSET", 2, "who", "alice"}; !reflect.DeepEqual(args, want) {
			t.Errorf("arguments %v, want %v", args, want)
		}
		keys = keys[:1] // for the next ID
	}
}

func TestScriptReplies(t *testing.T) {
	down := errors.New("down")
	pass := fence.Pass{Token: 5, Floor: 5}
	for _, c := range []struct {
		reply any
		err   error
		want  string // in the error; "" for none
	}{
		{[]any{"done", "OK"}, nil, ""},
		{[]any{[]byte("done"), "OK"}, nil, ""},
		{[]any{"repeated", ""}, nil, ""},
		{[]any{"repeated", []byte("WRONGTYPE of the first time")}, nil, "first time"},
		{[]any{"stale", int64(1), "6"}, nil, "token 5 is stale"},
		{[]any{"stale", int64(1), []byte("6")}, nil, "token 5 is stale"},
		{[]any{"damaged", int64(1), "6"}, nil, "not a valid floor"},
		{nil, down, "down"},
		{"5", nil, "string"},
		{[]any{}, nil, "list"},
		{[]any{int64(5), "OK"}, nil, "unexpected script reply"},
		{[]any{"stale", int64(2), "6"}, nil, "unexpected script reply"},
		{[]any{"stale", int64(1), "x"}, nil, "not a valid floor"},
		{[]any{"stale", int64(1), "9007199254740992"}, nil, "not a valid floor"},
		{[]any{"done"}, nil, "0 replies to 1 commands"},
	} {
		err := guardReturning(t, c.reply, c.err, nil, nil).Write(t.Context(), "r", pass, []redisfence.Command{redisfence.Do("SET", "{r}", "x")})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("reply %v, %v: %v, want %q", c.reply, c.err, err, c.want)
		}
		if stale := new(fence.StaleError); strings.Contains(c.want, "stale") && (!errors.As(err, &stale) || *stale != fence.StaleError{Resource: "r", Token: 5, Stored: 6}) {
			t.Errorf("reply %v: %v", c.reply, err)
		}
	}
	if _, err := guardReturning(t, []any{"repeated", ""}, nil, nil, nil).Do(t.Context(), "r", pass, redisfence.Do("GET", "{r}")); !errors.Is(err, redisfence.ErrRepliesLost) {
		t.Error(err)
	}
}

// TestNoResendAfterLongPause checks that a client resends a script whose response was lost, unless its
// process was paused for so long that Redis has forgotten the write ID.
func TestNoResendAfterLongPause(t *testing.T) {
	for stopped, again := range map[time.Duration]bool{time.Second: true, 61 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			done := 0
			g := guard(t, func(ctx context.Context, _ string, _ []string, _ ...any) (any, error) {
				for done++; ; done++ {
					if done == 2 {
						return []any{"repeated", ""}, nil
					}
					time.Sleep(stopped)
					if ctx.Err() != nil {
						return nil, ctx.Err()
					}
				}
			})
			err := g.Write(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}, []redisfence.Command{redisfence.Do("INCR", "{r}")})
			if again != (done == 2) || again != (err == nil) || !again && !strings.Contains(err.Error(), "may or may not have happened") {
				t.Errorf("stopped for %v: sent %d times, %v", stopped, done, err)
			}
		})
	}
}

func TestInvalidCallsSendNothing(t *testing.T) {
	g := guard(t, func(context.Context, string, []string, ...any) (any, error) {
		t.Error("something was sent")
		return nil, nil
	})
	pass := fence.Pass{Token: 1, Floor: 1}
	if err := g.Raise(t.Context(), "r", fence.Pass{}); !errors.Is(err, fence.ErrInvalidPass) {
		t.Error(err)
	}
	if err := g.WriteAll(t.Context(), nil, nil); !errors.Is(err, fence.ErrInvalidPass) {
		t.Error(err)
	}
	if err := g.WriteAll(t.Context(), map[string]fence.Pass{"r": pass, "s": {}}, nil); !errors.Is(err, fence.ErrInvalidPass) {
		t.Error(err)
	}
	if _, err := g.Do(t.Context(), "r", pass, redisfence.Do("RPUSH", "{r}", make([]any, redisfence.MaxArgs+1)...)); err == nil || !strings.Contains(err.Error(), "several commands") {
		t.Error(err)
	}
	if _, err := g.Script(t.Context(), "r", pass, "#!lua\nreturn 1", nil); err == nil {
		t.Error("a script with #! was sent")
	}
	if err := g.Reset(t.Context(), "r", fence.MaxToken+1); err == nil || !strings.Contains(err.Error(), "invalid floor") {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := g.Raise(ctx, "r", pass); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := g.Reset(ctx, "r", 1); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestRetryDuringSlotMigration checks that the guard resends a script that a cluster rejects while it
// migrates the slot.
func TestRetryDuringSlotMigration(t *testing.T) {
	moving := errors.New("TRYAGAIN Multiple keys request during rehashing of slot")
	sent, ids := 0, map[string]bool{}
	g := guard(t, func(_ context.Context, _ string, keys []string, _ ...any) (any, error) {
		ids[keys[1]] = true
		if sent++; sent < 4 {
			return nil, moving
		}
		return []any{"done", "OK"}, nil
	})
	write := []redisfence.Command{redisfence.Do("SET", "{r}", "x")}
	if err := g.Write(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}, write); err != nil || sent != 4 || len(ids) != 1 {
		t.Errorf("%v; sent %d times with %d ids", err, sent, len(ids))
	}
	ctx, cancel := context.WithCancel(t.Context())
	g = guard(t, func(context.Context, string, []string, ...any) (any, error) { cancel(); return nil, moving })
	if err := g.Write(ctx, "r", fence.Pass{Token: 5, Floor: 5}, write); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestCheck checks that Check reports each configuration problem with its remedy.
func TestCheck(t *testing.T) {
	const right = "# Memory\r\nmaxmemory:1000000\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\nrole:master\r\nconnected_slaves:0\r\n"
	for _, c := range []struct {
		what, info string
		fsync      func(context.Context, string) (string, error)
		want       []string
	}{
		{"nothing", right, withAppendfsync("always"), nil},
		{"evicts only what expires", strings.Replace(right, "noeviction", "volatile-lru", 1), withAppendfsync("always"), []string{"write IDs"}},
		{"no limit", strings.NewReplacer("noeviction", "allkeys-lru", "1000000", "0").Replace(right), withAppendfsync("always"), nil},
		{"evicts", strings.Replace(right, "noeviction", "allkeys-lru", 1), withAppendfsync("always"), []string{"set noeviction"}},
		{"no log", strings.Replace(right, "aof_enabled:1", "aof_enabled:0", 1), withAppendfsync("always"), []string{"set appendonly yes"}},
		{"a log with delayed syncs", right, withAppendfsync("everysec"), []string{`"everysec"`}},
		{"a log without syncs during rewrites", right, func(_ context.Context, name string) (string, error) {
			return map[string]string{"appendfsync": "always", "no-appendfsync-on-rewrite": "yes"}[name], nil
		}, []string{"no-appendfsync-on-rewrite is"}},
		{"unknown log settings", right, nil, []string{"the Config option"}},
		{"CONFIG is forbidden", right, func(context.Context, string) (string, error) { return "", errors.New("NOPERM") }, []string{"read appendfsync: NOPERM", "read no-appendfsync-on-rewrite: NOPERM"}},
		{"a replica", strings.Replace(right, "master", "slave", 1), withAppendfsync("always"), []string{"connect to the primary"}},
		{"replicas", strings.Replace(right, "connected_slaves:0", "connected_slaves:2", 1), withAppendfsync("always"), []string{"failover"}},
		{"all", "maxmemory_policy:allkeys-lfu\naof_enabled:0\nrole:slave\n", nil, []string{"noeviction", "appendonly", "primary"}},
	} {
		g := guard(t, func(context.Context, string, []string, ...any) (any, error) { return c.info, nil }, redisfence.Config(c.fsync))
		err := g.Check(t.Context())
		if n := strings.Count(fmt.Sprint(err), "redisfence: "); n != len(c.want) {
			t.Errorf("%s: %d faults: %v", c.what, n, err)
		}
		for _, want := range c.want {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: %v; want %q", c.what, err, want)
			}
		}
	}
	down := errors.New("down")
	if err := guardReturning(t, nil, down, nil, nil).Check(t.Context()); !errors.Is(err, down) {
		t.Error(err)
	}
}

// withAppendfsync returns a Config function with the given appendfsync and the default for the other
// parameter.
func withAppendfsync(value string) func(context.Context, string) (string, error) {
	return func(_ context.Context, name string) (string, error) {
		if name == "no-appendfsync-on-rewrite" {
			return "no", nil
		}
		return value, nil
	}
}

// TestHashTags checks that all keys of a resource share a hash tag, and that different resources have
// different floor keys.
func TestHashTags(t *testing.T) {
	// This follows the Redis Cluster specification.
	slotOf := func(key string) string {
		if _, after, ok := strings.Cut(key, "{"); ok {
			if tag, _, ok := strings.Cut(after, "}"); ok && tag != "" {
				return tag
			}
		}
		return key
	}
	for _, options := range [][]redisfence.Option{nil, {redisfence.Prefix("app:")}, {redisfence.Prefix("app:"), redisfence.Tag("all")}} {
		hashTags(t, guard(t, nil, options...), slotOf)
	}
	one := guard(t, nil, redisfence.Tag("all"))
	if a, b := slotOf(one.FloorKey("a")), slotOf(one.Key("b", "x")); a != "all" || b != "all" {
		t.Errorf("with a tag: slots %q and %q", a, b)
	}
	if a, b := one.Key("a", "b:c"), one.Key("a:b", "c"); a == b {
		t.Errorf("two resources have the key %q", a)
	}
	for _, o := range []redisfence.Option{redisfence.Prefix("{a}"), redisfence.Tag("}")} {
		if _, err := redisfence.New(nil, o); err == nil {
			t.Error("braces were accepted")
		}
	}
}

func hashTags(t *testing.T, g *redisfence.Guard, slotOf func(string) string) {
	_, after, _ := strings.Cut(g.FloorKey(""), "sha256:")
	seen := map[string]string{}
	for _, resource := range []string{"", "a", "{a}", "{a}:b", "}", "a}b", "{", "}{", "a:b", "\x00", "sha256:a", "sha256:" + strings.TrimSuffix(after, "}")} {
		floor := g.FloorKey(resource)
		for _, suffix := range []string{"", "x", "}", "{y}"} {
			if key := g.Key(resource, suffix); slotOf(key) != slotOf(floor) {
				t.Errorf("%q: %q and %q are in different slots", resource, key, floor)
			}
		}
		if other, ok := seen[floor]; ok {
			t.Errorf("%q and %q share the floor in %q", resource, other, floor)
		}
		seen[floor] = resource
	}
}

// TestCauseIsNotAResult cancels calls with another write's error, before and during a script whose client returns the cause.
func TestCauseIsNotAResult(t *testing.T) {
	pass, set := fence.Pass{Token: 5, Floor: 5}, redisfence.Do("SET", "{r}", "x")
	for what, call := range map[string]func(context.Context, *redisfence.Guard) error{
		"Write": func(ctx context.Context, g *redisfence.Guard) error {
			return g.Write(ctx, "r", pass, []redisfence.Command{set})
		},
		"Raise": func(ctx context.Context, g *redisfence.Guard) error { return g.Raise(ctx, "r", pass) },
		"Reset": func(ctx context.Context, g *redisfence.Guard) error { return g.Reset(ctx, "r", 0) },
		"Check": func(ctx context.Context, g *redisfence.Guard) error { return g.Check(ctx) },
		"Do": func(ctx context.Context, g *redisfence.Guard) error {
			_, err := g.Do(ctx, "r", pass, set)
			return err
		},
		"Script": func(ctx context.Context, g *redisfence.Guard) error {
			_, err := g.Script(ctx, "r", pass, "return 1", nil)
			return err
		},
	} {
		for cause, matches := range map[error]bool{redisfence.ErrRepliesLost: false, &fence.StaleError{}: false, errors.New("the lock was lost"): true} {
			ctx, cancel := context.WithCancelCause(t.Context())
			g := guard(t, func(ctx context.Context, _ string, _ []string, _ ...any) (any, error) {
				cancel(cause)
				return nil, context.Cause(ctx)
			})
			for _, when := range []string{"during", "before"} {
				if err := call(ctx, g); !errors.Is(err, context.Canceled) || errors.Is(err, cause) != matches {
					t.Errorf("%s = %v after a cancellation %s it with %q; want context.Canceled, and matching the cause: %v", what, err, when, cause, matches)
				}
			}
		}
	}
}

// TestEvalerErrorIsNotSuccess checks that only a reply from Redis confirms a write.
func TestEvalerErrorIsNotSuccess(t *testing.T) {
	if guardReturning(t, nil, redisfence.ErrRepliesLost, nil, nil).Raise(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}) == nil {
		t.Error("Raise = nil, want the Evaler's error")
	}
}
