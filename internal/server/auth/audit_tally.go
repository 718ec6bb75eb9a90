package auth

import (
	"net"
	"strings"
	"time"
)

const (
	// summaryWindow is how long events are counted before their summary lines are written.
	summaryWindow = time.Minute
	// maxDenialKinds is how many different denials of one principal get their own line in a window.
	maxDenialKinds = 20
	// maxSummaries limits the kinds of events that a window keeps apart. The rest count under otherPrincipals.
	maxSummaries    = 1000
	otherPrincipals = "(others)"
	// reasonKeyBytes limits how much of a reason is compared, because an expired certificate's reason ends with the current time.
	reasonKeyBytes = 64
)

// eventKind identifies the events that one summary line stands for.
type eventKind struct {
	principal, verb, outcome, reason, issuer, check string
	name, host, member, note, reasonGiven           string
	lease                                           uint64
	isMerged                                        bool // the events differ in their names, hosts and leases
}

func kindOf(e Event) eventKind {
	kind := eventKind{
		principal: e.Principal, verb: e.Verb, outcome: e.Outcome, reason: e.Reason[:min(len(e.Reason), reasonKeyBytes)], issuer: e.Issuer, check: e.Check,
		name: e.Name, host: e.From, member: e.Member, note: e.Note, reasonGiven: e.ReasonGiven,
	}
	if host, _, err := net.SplitHostPort(e.From); err == nil { // each connection has another port
		kind.host = host
	}
	if e.Outcome == Denied { // the revocations of many leases share one summary
		kind.lease = e.Lease
	}
	return kind
}

// tally counts the events of one window that get no line of their own. The zero value is empty.
type tally struct {
	summaries   []*Event // in order of appearance; LeftOut may be 0
	byKind      map[eventKind]*Event
	denialKinds map[string]int // by principal
}

func (t *tally) isEmpty() bool { return len(t.summaries) == 0 }

// admit reports whether a denial gets its own line, and otherwise counts it.
func (t *tally) admit(e Event) bool {
	kind := kindOf(e)
	if t.byKind[kind] != nil || t.denialKinds[e.Principal] == maxDenialKinds || len(t.summaries) >= maxSummaries {
		t.omit(e)
		return false
	}
	t.summary(kind)
	t.denialKinds[e.Principal]++
	return true
}

// omit counts an event in a summary line.
func (t *tally) omit(e Event) {
	kind := kindOf(e)
	name, host := kind.name, kind.host
	if t.byKind[kind] == nil && e.Outcome == Denied {
		kind.name, kind.host, kind.lease, kind.isMerged = "", "", 0, true
	}
	if t.byKind[kind] == nil && len(t.summaries) >= maxSummaries {
		kind = eventKind{principal: otherPrincipals, outcome: e.Outcome, isMerged: true}
	}
	s := t.summary(kind)
	if s.LeftOut == 0 {
		s.Name, s.From, s.Reason = name, host, e.Reason
	}
	s.Name, s.From, s.Reason = commonPrefix(s.Name, name), commonPrefix(s.From, host), commonPrefix(s.Reason, e.Reason)
	s.LeftOut++
}

// summary returns the summary line for a kind of event, and creates it if necessary.
func (t *tally) summary(k eventKind) *Event {
	if t.isEmpty() {
		t.byKind, t.denialKinds = make(map[eventKind]*Event), make(map[string]int)
	}
	if t.byKind[k] == nil {
		t.byKind[k] = &Event{
			Principal: k.principal, Verb: k.verb, Outcome: k.outcome, Issuer: k.issuer, Check: k.check,
			Member: k.member, Note: k.note, ReasonGiven: k.reasonGiven, Lease: k.lease,
		}
		t.summaries = append(t.summaries, t.byKind[k])
	}
	return t.byKind[k]
}

// commonPrefix returns a if it equals b, and otherwise their common prefix with an ellipsis.
func commonPrefix(a, b string) string {
	if a == b {
		return a
	}
	a = strings.TrimSuffix(a, "…")
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return strings.ToValidUTF8(a[:n], "") + "…"
}
