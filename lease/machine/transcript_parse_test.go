package machine

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence"
)

// parse returns the command on one line of a transcript.
func parse(t *testing.T, line string) Command {
	fields := strings.Fields(line)
	verb := fields[0]
	a := arguments{t: t, line: line, unread: map[string]string{}}
	for _, field := range fields[1:] {
		key, value, ok := strings.Cut(field, "=")
		if !ok {
			value = "true"
		}
		a.unread[key] = value
	}
	c := cmp.Or(parseClientCommand(verb, a), parseOperatorCommand(verb, a), parseManagerCommand(verb, a))
	if c == nil {
		t.Fatalf("unknown command %q", line)
	}
	if len(a.unread) > 0 {
		t.Fatalf("%q: unknown arguments %v", line, a.unread)
	}
	return c
}

// arguments are the key=value pairs of a line. Reading one removes it.
type arguments struct {
	t      *testing.T
	line   string
	unread map[string]string
}

func (a arguments) word(key string) string {
	value := a.unread[key]
	delete(a.unread, key)
	return value
}

func (a arguments) flag(key string) bool { return a.word(key) != "" }

func (a arguments) number(key string) uint64 {
	n, err := strconv.ParseUint(cmp.Or(a.word(key), "0"), 10, 64)
	if err != nil {
		a.t.Fatalf("%q: %v", a.line, err)
	}
	return n
}

// parseClientCommand returns nil unless a client sends the command.
func parseClientCommand(verb string, a arguments) Command {
	switch verb {
	case "grant-lease":
		return &GrantLease{Request: RequestID(a.number("request")), TTL: Duration(a.number("ttl")), Owner: a.word("owner")}
	case "acquire":
		return parseAcquire(a)
	case "abandon":
		return &Abandon{Lease: LeaseID(a.number("lease")), Request: RequestID(a.number("request")), Unused: a.flag("unused")}
	case "release":
		return &Release{Lease: LeaseID(a.number("lease")), Name: a.word("lock"), Token: fence.Token(a.number("token"))}
	case "hand-over":
		c := &HandOver{Release: Release{Lease: LeaseID(a.number("lease")), Name: a.word("lock"), Token: fence.Token(a.number("token"))}, To: LeaseID(a.number("to"))}
		c.Waiters = []RequestID{RequestID(a.number("request"))}
		return c
	case "set-value":
		return &SetMetadata{Name: a.word("lock"), Token: fence.Token(a.number("token")), Metadata: []Meta{{"value", a.word("value")}}, Replaces: a.number("replaces")}
	case "declare":
		return &Declare{Name: a.word("lock")}
	case "undeclare":
		return &Undeclare{Name: a.word("lock")}
	case "release-clock":
		return &ReleaseClock{Name: a.word("lock"), Clock: a.number("clock")}
	}
	return nil
}

func parseAcquire(a arguments) *Acquire {
	c := &Acquire{
		Lease: LeaseID(a.number("lease")), Request: RequestID(a.number("request")), LowestOpen: RequestID(a.number("lowest")),
		Names: strings.Split(a.word("lock"), ","), Mode: Exclusive, Limit: uint32(a.number("limit")), Permits: uint32(a.number("permits")),
		Wait: a.flag("wait"), LockDelay: Duration(a.number("delay")), Actor: a.word("actor"),
		TTL: Duration(a.number("ttl")), Owner: a.word("owner"), Declared: a.flag("declared"),
		AtMost: Duration(a.number("at-most")), Unaware: a.flag("unaware"), AtLeast: Duration(a.number("at-least")),
	}
	if a.flag("shared") {
		c.Mode = Shared
	}
	if list := a.word("slots"); list != "" {
		c.Metadata = []Meta{{SlotListKey, list}}
	}
	if list := a.word("named"); list != "" {
		c.Slots = strings.Split(list, ",")
		c.Mode = Shared
		c.Limit = uint32(len(c.Slots))
	}
	if a.flag("replace") {
		c.Replace = &Replace{Within: 5, Resumes: RequestID(a.number("resumes"))}
		c.Wait = true
	}
	c.Principal = a.word("principal")
	if a.flag("force") {
		c.Force = allLocks
	}
	return c
}

// parseOperatorCommand returns nil unless an operator sends the command.
func parseOperatorCommand(verb string, a arguments) Command {
	switch verb {
	case "revoke":
		return &RevokeLease{Lease: LeaseID(a.number("lease")), By: a.word("by"), Postpone: a.flag("postpone"), Resume: a.flag("resume")}
	case "recall":
		return &Recall{
			Name: a.word("lock"), Token: fence.Token(a.number("token")), Within: Duration(a.number("within")),
			By: a.word("by"), Reason: a.word("reason"), To: LeaseID(a.number("to")),
		}
	case "force-release":
		return &ForceRelease{Name: a.word("lock"), Token: fence.Token(a.number("token")), By: a.word("by")}
	case "close":
		c := &Close{Name: a.word("lock"), For: Duration(a.number("for")), By: a.word("by"), Reason: a.word("reason"), Slot: a.word("slot"), SlotList: a.word("slots")}
		c.Number = Slot(max(slices.Index(strings.Split(c.SlotList, ","), c.Slot), 0))
		c.Count = uint32(a.number("count"))
		c.Principal = a.word("principal")
		return c
	case "open":
		c := &Open{Name: a.word("lock"), Slot: a.word("slot"), By: a.word("by"), Since: int64(a.number("since"))}
		if a.flag("own") {
			c.Which = OnlyOwn
		}
		if a.flag("all") {
			c.Which = AllClosures
		}
		return c
	}
	return nil
}

// parseManagerCommand returns nil unless the manager sends the command.
func parseManagerCommand(verb string, a arguments) Command {
	switch verb {
	case "free":
		return &FreeLeases{Leases: []LeaseID{LeaseID(a.number("lease"))}}
	case "expire":
		c := &ExpireLeases{Term: a.number("term")}
		for _, s := range strings.Split(a.word("leases"), ",") {
			n, err := strconv.ParseUint(s, 10, 64)
			if err != nil {
				a.t.Fatalf("%q: %v", a.line, err)
			}
			c.Leases = append(c.Leases, LeaseID(n))
		}
		return c
	case "end-recall":
		return &EndRecall{Token: fence.Token(a.number("token")), Recall: a.number("id"), Term: a.number("term")}
	case "mark-hold":
		return &Mark{Holds: []HoldMark{{fence.Token(a.number("token")), Duration(a.number("left"))}}, Term: a.number("term")}
	case "expire-hold":
		return &ExpireHold{Token: fence.Token(a.number("token")), Term: a.number("term")}
	case "abandon-unclaimed":
		return &AbandonUnclaimed{Lease: LeaseID(a.number("lease")), Token: fence.Token(a.number("token"))}
	case "end-delay":
		return &EndDelay{Name: a.word("lock"), Delay: a.number("id")}
	case "grace":
		return &Grace{Left: Duration(a.number("left"))}
	case "forget":
		return &Forget{Through: a.number("through")}
	}
	return nil
}
