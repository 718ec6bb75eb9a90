package mcpserver

import (
	"fmt"
	"regexp"
	"testing"
	"testing/synctest"
	"time"
)

// claim returns the arguments of acquire.
func claim(name, reason, handle string) string {
	return fmt.Sprintf(`{"names": [%q], "reason": %q, "handle": %q, "wait_seconds": 1}`, name, reason, handle)
}

// handle makes a call, and returns the first handle in its response.
func (a *agent) handle(tool, args string) string {
	a.t.Helper()
	text := a.call(a.t.Context(), tool, args)
	found := regexp.MustCompile(`handle "(\w+)"`).FindStringSubmatch(text)
	if found == nil {
		a.t.Fatalf("got %s, want a handle", text)
	}
	return found[1]
}

func only(handle string) string { return `{"handle": "` + handle + `"}` }

func TestSubagentsDoNotShareLocks(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const refused = `nothing was released, because an earlier call with the reason "rename" has already claimed "x"* [error]`
		a := w.agent("a")
		first, second := a.handle("acquire", claim("x", "rename", "")), a.handle("acquire", claim("y", "test", ""))
		a.want("acquire", claim("x", "test", ""), `ALREADY HELD "x" (token *), reason "rename"`+earlierCall)
		a.want("status", only(second), `HELD "y"*`, statusHint) // the session now uses handles
		a.want("release", `{"names": ["x"]}`, refused)
		a.want("release", `{"all": true}`, refused)
		a.want("release", `{"names": ["x"], "handle": "`+second+`"}`, refused)
		a.want("acquire", claim("x", "test", second), `nothing was acquired, because an earlier call * [error]`)
		a.want("acquire", claim("z", "more", second), `HELD "z"*Pass handle "`+second+`"*`)
		a.want("release", only(second), `RELEASED "y"`, `RELEASED "z"`)
		a.want("release", only(second), `The handle * has no locks*`)
		w.wantCounts("x", 1, 0)

		// A handle from status gives a plain answer only together with the claim's reason.
		match(t, a.handle("status", `{}`), first)
		a.want("acquire", claim("x", "test", first), `ALREADY HELD*`)
		a.want("acquire", claim("x", "rename", first), `HELD "x"*Pass handle*`)
		a.want("release", only(first), `RELEASED "x"`)
	})
}

func TestAgentWithoutHandlesReleasesEverything(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.agent("a")
		for _, release := range []string{`{"all": true}`, `{"names": ["x", "y"]}`, `{"all": true, "handle": "null"}`} {
			a.want("acquire", claim("x", "rename", ""), `HELD "x"*`)
			a.want("acquire", `{"names": ["x", "y"], "reason": "test"}`, `ALREADY HELD "x"*`, `HELD "y"*`)
			a.want("release", release, `RELEASED "x"`, `RELEASED "y"`)
		}
	})
}

func TestSubagentCannotTakeOverWait(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		held, a := w.hold("x"), w.agent("a")
		first, second := a.handle("acquire", claim("x", "rename", "")), a.handle("acquire", claim("y", "test", ""))
		a.want("acquire", claim("x", "test", ""), `WAITING*`+earlierCall, `* [error]`)
		a.want("release", `{"names": ["x"], "handle": "`+second+`"}`, `nothing was released* [error]`)
		a.want("release", `{"names": ["x"]}`, `nothing was released* [error]`)
		w.check(held.Release(t.Context()))
		synctest.Wait()
		a.want("status", only(second), `HELD "y"*`, statusHint)
		a.want("acquire", claim("x", "test", ""), `ALREADY HELD*`)
		a.want("acquire", claim("x", "rename", first), `HELD "x"*Pass handle*`)
	})
}

func TestLossReachesItsHandle(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.agent("a")
		handle := a.handle("acquire", lock(0, "x"))
		w.breakLock("x")
		a.want("status", `{}`, `LOST "x"*`, noLocks)
		time.Sleep(time.Minute)
		a.want("status", `{}`, noLocks)
		a.want("status", only(handle), `LOST "x"*`, `The handle*`)
		a.want("acquire", claim("x", "again", handle), `HELD "x"*`)
	})
}

func TestSlowGrantNeedsAnotherCall(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		for _, name := range []string{"confirmed", "dropped"} {
			held, a := w.hold(name), w.agent(name)
			pending := a.start(t.Context(), "acquire", lock(60, name))
			time.Sleep(2 * deliveryWindow)
			w.check(held.Release(t.Context()))
			match(t, <-pending, `HELD*`, confirmGrant)
			want := []string{`LOST "dropped" (token *): no call confirmed the grant*`, noLocks}
			if name == "confirmed" {
				a.want("acquire", lock(60, name), `HELD*`)
				want = []string{`HELD*`, statusHint}
			}
			time.Sleep(idleLimit + time.Second)
			a.want("status", `{}`, want...)
		}
		w.wantCounts("confirmed", 1, 0)
		w.wantCounts("dropped", 0, 0)
	})
}
