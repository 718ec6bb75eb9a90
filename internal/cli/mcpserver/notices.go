package mcpserver

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// MCP does not acknowledge responses, so the session repeats a notice that the host may have
// discarded. That is the case if the call took longer than deliveryWindow, because some hosts time
// out silently, or if a cancellation arrives within deliveryWindow after the response.
const deliveryWindow = 5 * time.Second

// notice is an event that the agent must be told about.
type notice struct {
	text  string
	lost  bool
	grant *request  // set if the event is that request's grant
	sent  time.Time // zero until the notice counts as delivered
	owner string    // the handle of a lost claim, until a call with that handle gets the notice
}

var confirmGrant = fmt.Sprintf("CONFIRM: this response was slow, and some hosts drop those. "+
	"Call status before you start, or the new locks are released in %v.", idleLimit)

// addLoss records that a hold ended with err. The caller must hold s.mu.
func (s *session) addLoss(r *request, err error) {
	s.notices = append(s.notices, &notice{text: describeLoss(r.lock, err), lost: true, owner: r.handle})
	s.urgent = true
	s.broadcast()
}

// addNotices returns the lines of the response to a call: losses, holds that are about to end,
// other events that the body does not mention, and the body.
func (s *session) addNotices(began time.Time, handle, body string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collectLosses()
	s.urgent = false
	s.notices = slices.DeleteFunc(s.notices, func(n *notice) bool { return n.owner == "" && !n.sent.IsZero() && time.Since(n.sent) > deliveryWindow })
	prompt := time.Since(began) <= deliveryWindow
	var losses, others, confirm []string
	for _, n := range s.notices {
		if !n.take(handle, prompt) {
			continue
		}
		switch {
		case n.lost:
			losses = append(losses, n.text)
		case strings.Contains(body, n.text):
		case n.grant != nil:
			others = append(others, "EARLIER WAIT: "+n.text+earlierCall)
		default:
			others = append(others, "EARLIER WAIT: "+n.text)
		}
		if n.grant != nil && !n.grant.reported {
			confirm = []string{confirmGrant}
		}
	}
	return slices.Concat(losses, s.endingHolds(), others, []string{body}, confirm)
}

// take reports whether the response to a call with handle must include the notice. If the response
// is prompt, the notice then counts as delivered. The caller must hold the session's mutex.
func (n *notice) take(handle string, prompt bool) bool {
	toOwner := handle != "" && handle == n.owner
	delivered := !n.sent.IsZero() && !toOwner
	othersGrant := n.grant != nil && !mayOwn(handle, n.grant)
	if delivered || othersGrant {
		return false
	}
	if prompt {
		n.sent = time.Now()
	}
	if prompt && toOwner {
		n.owner = ""
	}
	if n.grant != nil {
		n.grant.mentioned = true
		n.grant.reported = n.grant.reported || prompt
	}
	return true
}

// markReported records in the holds' metadata that their grants are reported, so that the hook
// allows edits. After a failure the hook asks for another call, which tries again.
func (s *session) markReported(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, deliveryWindow/2) // the response is waiting
	defer cancel()
	s.mu.Lock()
	unmarked := slices.DeleteFunc(slices.Clone(s.requests), func(r *request) bool { return !r.reported || r.marked })
	s.mu.Unlock()
	for _, r := range unmarked {
		if r.lock.SetMetadata(ctx, map[string]string{reasonKey: r.reason, reportedKey: "true"}) == nil {
			s.mu.Lock()
			r.marked = true
			s.mu.Unlock()
		}
	}
}

// endingHolds describes the holds that the server is about to end. The caller must hold s.mu.
func (s *session) endingHolds() (lines []string) {
	for _, r := range s.requests {
		if r.lock == nil {
			continue
		}
		if recall, ok := r.lock.Recall(); ok {
			lines = append(lines, describeRecall(recall, r.names...))
		} else if r.lock.Ending() {
			lines = append(lines, fmt.Sprintf("EXPIRING %s: the maximum hold time is nearly over. Release now.", quoteNames(r.names...)))
		}
	}
	return lines
}

// repeatRecentNotices handles a cancellation, which may have crossed the call's response. The SDK
// does not reveal request IDs, so it repeats the notices of all recent responses.
func (s *session) repeatRecentNotices() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.notices {
		if time.Since(n.sent) <= deliveryWindow {
			n.sent = time.Time{}
		}
	}
}
