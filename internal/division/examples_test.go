package division

import (
	"cmp"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// example holds the state of one case in testdata/examples.txt.
type example struct {
	view     *View
	list     List
	now      time.Time
	planners map[uint64]*Planner
	lists    map[uint64]List
}

func TestExamples(t *testing.T) {
	text, err := os.ReadFile("testdata/examples.txt")
	if err != nil {
		t.Fatal(err)
	}
	var e *example
	for i, line := range strings.Split(string(text), "\n") {
		event, want, _ := strings.Cut(line, " -> ")
		switch words := strings.Fields(event); {
		case len(words) == 0, words[0] == "#":
		case words[0] == "case":
			e = &example{view: NewView("g"), now: time.Unix(0, 0), planners: make(map[uint64]*Planner), lists: make(map[uint64]List)}
		default:
			if got := e.apply(words[0], words[1:]); got != want {
				t.Errorf("line %d: %s -> %s, want %s", i+1, event, got, want)
			}
		}
	}
}

func number(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}

func (e *example) apply(event string, args []string) (result string) {
	const g = Group("g")
	switch first := number(args[0]); event {
	case "list":
		e.list = NewList(args)
	case "join":
		for _, arg := range args {
			lease := number(arg)
			e.planners[lease] = &Planner{Lease: lease, StartAt: e.now.Add(3 * time.Second), SettledAt: e.now.Add(30 * time.Second), RescueAfter: 6 * time.Second}
			e.lists[lease] = e.list
			e.view.Granted(g.MemberLock(lease, e.list), lease)
		}
	case "name":
		return g.MemberLock(first, e.lists[first])
	case "lock":
		e.view.Granted(args[0], number(args[1]))
	case "holds", "waits":
		record := map[string]func(string, uint64){"holds": e.view.Granted, "waits": e.view.Queued}[event]
		for _, item := range args[1:] {
			record(g.ItemLock(item), first)
		}
	case "dies":
		e.view.Expired(g.MemberLock(first, e.lists[first]), first)
		for _, item := range args[1:] {
			e.view.Expired(g.ItemLock(item), first)
		}
	case "at":
		e.now = time.Unix(int64(first), 0)
	case "step":
		items, _ := e.planners[first].Choose(e.view, e.lists[first], nil, e.now)
		return cmp.Or(strings.Join(items, " "), "nothing")
	default:
		return "an unknown event"
	}
	return ""
}
