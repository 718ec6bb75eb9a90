package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence"
)

// ruleTranscript runs a transcript in which each block shows one rule, and starts with an empty
// machine. The output has one line for each command, and then the final state of each lock.
//
// The commands are those of parse, but a client's name takes the place of IDs and tokens:
//
//	acquire A lock=a            a new request with an implicit lease, whose owner is A
//	acquire A lock=a resume     a replacing request that resumes A's first one
//	retry A                     A's latest request again
//	release A, abandon A        A gives up that request
//	hand-over A to=B            A passes its hold to B's latest request
//	expire A, end-recall A      A's lease runs out, or the deadline of its recall does
//	end-closure lock=a by=ann   the time of that closure runs out
//
// A closure lasts 30 unless it says otherwise. Its since is the number of its command in the block.
func ruleTranscript(t *testing.T, text string) string {
	var blocks []string
	for block := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		input, _, _ := strings.Cut(block, "\n----")
		lines := []string{input}
		if output := runExample(t, input); len(output) > 0 {
			lines = append(lines, "----")
			lines = append(lines, output...)
		}
		blocks = append(blocks, strings.Join(lines, "\n"))
	}
	return strings.Join(blocks, "\n\n") + "\n"
}

// example is the state of one block.
type example struct {
	t        *testing.T
	m        *Machine
	clients  map[string]*exampleClient
	owners   map[LeaseID]string
	requests []string // the owner of each request, by its ID minus one
}

// exampleClient has the IDs of an owner's latest request.
type exampleClient struct {
	first   RequestID // of its first request
	request RequestID
	acquire string // the full command
	lease   LeaseID
	token   fence.Token
	recall  uint64
}

// runExample returns the output of one block.
func runExample(t *testing.T, input string) []string {
	x := &example{t: t, m: New(0), clients: map[string]*exampleClient{}, owners: map[LeaseID]string{}}
	var output []string
	for line := range strings.SplitSeq(input, "\n") {
		if strings.HasPrefix(line, "#") {
			continue
		}
		command := parse(t, x.expand(line))
		outcome := x.m.Apply(Batch{Stamp: int64(len(output) + 1), Term: 1, Commands: []Command{command}})
		x.recordIDs(outcome.Events)
		output = append(output, x.describeOutcome(outcome))
	}
	return append(output, x.describeLocks()...)
}

// expand returns the full form of a command.
func (x *example) expand(line string) string {
	verb, rest, _ := strings.Cut(line, " ")
	name, args, _ := strings.Cut(rest, " ")
	switch verb {
	case "acquire":
		return x.newRequest(name, args)
	case "retry":
		return x.client(name).acquire
	case "release":
		c := x.client(name)
		return fmt.Sprintf("release lease=%d token=%d", c.lease, c.token)
	case "abandon":
		return fmt.Sprintf("abandon request=%d", x.client(name).request)
	case "hand-over":
		from := x.client(name)
		to := x.client(strings.TrimPrefix(args, "to="))
		return fmt.Sprintf("hand-over lease=%d token=%d to=%d request=%d", from.lease, from.token, to.lease, to.request)
	case "expire":
		return fmt.Sprintf("expire leases=%d term=1", x.client(name).lease)
	case "end-recall":
		c := x.client(name)
		return fmt.Sprintf("end-recall token=%d id=%d term=1", c.token, c.recall)
	case "close":
		return "close for=30 " + rest
	case "end-closure":
		return x.endClosure(strings.TrimPrefix(name, "lock="), strings.TrimPrefix(args, "by="))
	}
	return line
}

func (x *example) client(name string) *exampleClient {
	c := x.clients[name]
	if c == nil {
		x.t.Fatalf("client %q has made no request", name)
	}
	return c
}

func (x *example) newRequest(owner, args string) string {
	x.requests = append(x.requests, owner)
	id := RequestID(len(x.requests))
	if x.clients[owner] == nil {
		x.clients[owner] = &exampleClient{first: id}
	}
	c := x.clients[owner]
	args = strings.Replace(args, " resume", fmt.Sprintf(" replace resumes=%d", c.first), 1)
	c.request = id
	c.acquire = fmt.Sprintf("acquire request=%d ttl=5 owner=%s %s", id, owner, args)
	return c.acquire
}

func (x *example) endClosure(name, operator string) string {
	d, ok := x.m.findClosure(name, "", &Closure{By: operator})
	if !ok {
		x.t.Fatalf("%s has not closed lock %q", operator, name)
	}
	return fmt.Sprintf("end-delay lock=%s id=%d", name, d.ID)
}

// recordIDs notes the IDs and tokens that later commands need.
func (x *example) recordIDs(events []Event) {
	for _, e := range events {
		switch e.Kind {
		case EventLeaseGranted:
			x.owners[e.Lease] = e.Owner
			x.client(e.Owner).lease = e.Lease
		case EventGranted:
			x.client(e.Owner).token = e.Token
		case EventRecalled:
			x.client(e.Owner).recall = e.Recall.ID
		default:
		}
	}
}
