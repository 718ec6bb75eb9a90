package mcpserver

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
)

// A claim is the set of requests that share a handle. Several agents can share a process, and only
// the handle tells them apart. A call without one may be a repeat or come from a second agent, so
// it may continue a request, but its response has a warning instead of the handle. Once there is a
// sign of a second agent, releasing the request needs the handle. That rule starts with the session's
// first call that passes a handle, because a single agent that ignores handles gives the same signs.

const (
	earlierCall = ". An earlier call asked for this. If that call was not yours, it is another agent's: do not use or release it, and try again later."
	recoverHint = "If you made that call, pass its handle, which status shows. Otherwise, leave it to the other agent"
	statusHint  = "Agents that share this process are all listed. Use a lock or handle only if you made the call with that reason."
)

// caller is what a call reveals about its agent.
type caller struct {
	Handle string `json:"handle"`
	Reason string `json:"reason"`
}

// mayOwn reports whether a call with the given handle, or with none, can come from r's agent.
func mayOwn(handle string, r *request) bool { return handle == "" || handle == r.handle }

// handleFor returns the handle of a new request: the caller's, unless that claim has ended. The
// caller must hold s.mu.
func (s *session) handleFor(c caller) string {
	if slices.ContainsFunc(s.requests, func(r *request) bool { return r.handle == c.Handle }) {
		return c.Handle
	}
	return "h" + strings.ToLower(rand.Text()[:7])
}

// admit checks that an acquire call may continue existing requests. The caller must hold s.mu.
func admit(c caller, requests []*request) (err error) {
	for _, r := range requests {
		r.needsHandle = r.needsHandle || c.Handle != "" || c.Reason != r.reason
		if !mayOwn(c.Handle, r) {
			err = fmt.Errorf("nothing was acquired, because %s. %s, and try again later", r.describeClaim(), recoverHint)
		}
	}
	return err
}

// checkRelease returns an error if a release call may come from another agent than r's. The caller
// must hold s.mu.
func (s *session) checkRelease(r *request, handle string) error {
	isProtected := r.needsHandle && s.usesHandles.Load()
	unchallenged := handle == "" && !isProtected
	if unchallenged || handle == r.handle {
		return nil
	}
	return fmt.Errorf("nothing was released, because %s. %s, and release with only your own handle", r.describeClaim(), recoverHint)
}

func (r *request) describeClaim() string {
	return fmt.Sprintf("an earlier call with the reason %s has already claimed %s", quote(r.reason), quoteNames(r.names...))
}

// describeTo returns a request's line in the response to acquire. A handle alone does not prove
// ownership, because any agent can copy it from status. The caller must hold the session's mutex.
func (r *request) describeTo(c caller, created bool) string {
	sameReason := c.Reason == r.reason
	proven := sameReason && c.Handle == r.handle
	continuesWait := sameReason && !r.reported
	switch {
	case r.err != nil:
		return r.describe()
	case created || proven:
		return r.describeWithHandle()
	case r.lock == nil || continuesWait:
		return strings.TrimSuffix(r.describe(), ".") + earlierCall
	}
	return "ALREADY " + r.describe() + earlierCall
}

func (r *request) describeWithHandle() string {
	return fmt.Sprintf("%s. Pass handle %q in your next calls.", strings.TrimSuffix(r.describe(), "."), r.handle)
}
