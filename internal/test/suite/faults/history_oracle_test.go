//go:build full && linux

package faults

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// period includes both of its ends, which are nanoseconds since 1970.
type period struct{ from, to int64 }

// never is the time of a grant or an end that has not happened.
var never = period{math.MaxInt64, math.MaxInt64}

func (p period) includes(t *timestamppb.Timestamp) bool {
	return t != nil && p.from <= nanos(t) && nanos(t) <= p.to
}

func nanos(t *timestamppb.Timestamp) int64 { return t.AsTime().UnixNano() }

// acquisition is the oracle's record of one request. Each time is the period of the operation
// that caused the change.
type acquisition struct {
	owner                 string // unique
	names                 []string
	mode                  pb.Mode
	request, lease, token uint64
	attempt               uint32
	queued                bool
	began, granted, ended period
	cause                 pb.EndCause // 0 if a restore ended it
	by                    string
	waitedFor             map[string][]*acquisition // by lock
}

// oracle is a naive lock service that remembers every acquisition, in request order.
type oracle []*acquisition

// open returns the holders and waiters of a lock, or of all locks if name is empty.
func (o oracle) open(name string) (holders, waiters []*acquisition) {
	for _, a := range o {
		switch {
		case a.ended != never || name != "" && !slices.Contains(a.names, name):
		case a.granted != never:
			holders = append(holders, a)
		default:
			waiters = append(waiters, a)
		}
	}
	slices.SortFunc(holders, func(a, b *acquisition) int { return cmp.Compare(a.token, b.token) })
	return holders, waiters
}

// admits reports whether all of a's locks are available, with no other waiter ahead of it.
func (o oracle) admits(a *acquisition) bool {
	return !slices.ContainsFunc(a.names, func(name string) bool {
		holders, waiters := o.open(name)
		return len(waiters) > 0 && waiters[0] != a || len(holders) > 0 && (a.mode != pb.Mode_MODE_SHARED || holders[0].mode != a.mode)
	})
}

// add records a request that was granted or queued.
func (o *oracle) add(a *acquisition, at period) {
	a.began, a.granted, a.ended, a.waitedFor = at, at, never, map[string][]*acquisition{}
	if a.queued {
		a.granted = never
		for _, name := range a.names {
			holders, _ := o.open(name)
			a.waitedFor[name] = holders[:min(len(holders), 4)]
		}
	}
	*o = append(*o, a)
}

// end ends a hold or a wait, and returns the waiters that are granted as a result.
func (o oracle) end(a *acquisition, at period) (granted []*acquisition) {
	a.ended = at
	_, waiters := o.open("")
	for _, w := range waiters {
		if !o.admits(w) {
			continue
		}
		w.granted, granted = at, append(granted, w)
		for _, name := range a.names {
			if a.token != 0 && !slices.Contains(w.waitedFor[name], a) {
				w.waitedFor[name] = append(w.waitedFor[name], a)
			}
		}
	}
	return granted
}

// gaps lists the periods for which a member admits to missing events.
type gaps []period

// gapsOf returns the time before a history's start, followed by its gaps.
func gapsOf(r *pb.HistoryResponse) gaps {
	list := gaps{{0, nanos(r.GetSince()) - 1}}
	for _, g := range r.GetGaps() {
		p := period{nanos(g.GetSince()), never.to}
		if g.GetUntil() != nil {
			p.to = nanos(g.GetUntil())
		}
		list = append(list, p)
	}
	return list
}

// cover reports whether one gap may include both changes.
func (list gaps) cover(first, last period) bool {
	return slices.ContainsFunc(list, func(g period) bool { return g.from <= first.to && last.from <= g.to })
}

// compare checks a member's response for a period against the record. It counts the entries that
// the response has, and those that it lacks because of a gap. An entry may extend beyond the period,
// into one of the member's other gaps.
func (o oracle) compare(r *pb.HistoryResponse, asked period, other gaps) (listed, missing int, err error) {
	type key struct{ name, owner string }
	entries, holes := map[key]*pb.HistoryEntry{}, gapsOf(r)
	for _, e := range r.GetEntries() {
		k := key{e.GetName(), e.GetOwner()}
		if entries[k] != nil {
			return 0, 0, fmt.Errorf("duplicate entry %v", e)
		}
		entries[k] = e
	}
	for _, a := range o {
		if a.began.from > asked.to || a.ended.to < asked.from {
			continue
		}
		first := period{max(a.began.from, asked.from), max(a.began.to, asked.from)}
		last := period{min(a.ended.from, asked.to), min(a.ended.to, asked.to)}
		for _, name := range a.names {
			e := entries[key{name, a.owner}]
			delete(entries, key{name, a.owner})
			switch {
			case e != nil:
				listed++
				err = a.compare(e, slices.Concat(holes, other))
			case !holes.cover(first, last):
				err = errors.New("it is missing, and no gap covers it")
			case a.ended.from > holes[0].to:
				missing++
			}
			if err != nil {
				return 0, 0, fmt.Errorf("lock %s: %w\nentry: %v\nrecord: %+v\ngaps: %v", name, err, e, *a, holes)
			}
		}
	}
	if len(entries) > 0 {
		return 0, 0, fmt.Errorf("the record lacks these entries: %v", slices.Collect(maps.Values(entries)))
	}
	return listed, missing, nil
}

// compare checks one entry. A field may be absent only if a gap covers the change that sets it.
func (a *acquisition) compare(e *pb.HistoryEntry, holes gaps) error {
	hasWait, hasGrant := e.GetQueuedAt() != nil, e.GetToken() != 0
	waitEnd := cmp.Or(e.GetGrantedAt(), e.GetEndedAt())
	switch {
	case e.GetLeaseId() != a.lease || e.GetMode() != a.mode || e.GetCounted() != 0:
		return errors.New("wrong lease, mode or count")
	case hasWait && (!a.queued || !a.began.includes(e.GetQueuedAt())):
		return errors.New("wrong queued_at")
	case !hasWait && a.queued && (!hasGrant || !holes.cover(a.began, a.granted)):
		return errors.New("the wait is missing")
	case hasGrant && (e.GetToken() != a.token || !a.granted.includes(e.GetGrantedAt())), !hasGrant && e.GetGrantedAt() != nil:
		return errors.New("wrong token or granted_at")
	case !hasGrant && a.token != 0 && (!hasWait || !e.GetEndUnknown() || !holes.cover(a.granted, a.ended)):
		return errors.New("the grant is missing")
	case (e.GetWaited() != nil) != (hasWait && (hasGrant || e.GetCause() != 0)),
		e.GetWaited() != nil && int64(e.GetWaited().AsDuration()) != nanos(waitEnd)-nanos(e.GetQueuedAt()):
		return errors.New("wrong waited")
	}
	return cmp.Or(a.compareEnd(e, holes), a.compareWaitedFor(e, holes))
}

func (a *acquisition) compareEnd(e *pb.HistoryEntry, holes gaps) error {
	switch end := nanos(e.GetEndedAt()); {
	case e.GetEndUnknown():
		if e.GetCause() != 0 || end < a.began.from || end > a.ended.to || !holes.cover(period{end, end}, a.ended) {
			return errors.New("the end is unknown, and no gap covers it")
		}
	case a.ended == never:
		if e.GetEndedAt() != nil || e.GetCause() != 0 {
			return errors.New("it has not ended")
		}
	case !a.ended.includes(e.GetEndedAt()) || e.GetCause() == 0 || e.GetCause() != a.cause || e.GetBy() != a.by:
		return errors.New("wrong end")
	}
	return nil
}

func (a *acquisition) compareWaitedFor(e *pb.HistoryEntry, holes gaps) error {
	want := a.waitedFor[e.GetName()]
	var got []*acquisition
	for _, h := range e.GetWaitedFor() {
		i := slices.IndexFunc(want, func(a *acquisition) bool { return a.token == h.GetToken() && a.owner == h.GetOwner() })
		if i < 0 || slices.Contains(got, want[i]) {
			return fmt.Errorf("it did not wait for token %d, or lists it twice", h.GetToken())
		}
		got = append(got, want[i])
	}
	if !slices.Equal(got, want) && !holes.cover(a.began, a.began) && !holes.cover(a.granted, a.granted) {
		return errors.New("waited_for is incomplete or out of order")
	}
	return nil
}
