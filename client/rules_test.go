package client

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

type fakeEndpoint struct {
	number int
	known  state
}

func (e *fakeEndpoint) state() state { return e.known }

// ruleCase holds the objects of one case in conformance/rules.
type ruleCase struct {
	silence           silence
	circumstances     circumstances
	choice            choice[*fakeEndpoint]
	dials, rebalances dialLimit
	renewals          renewalWatch
	conn              *connection
	received          uint64
}

func TestRules(t *testing.T) {
	files, _ := filepath.Glob("conformance/rules/*.txt")
	if len(files) == 0 {
		t.Fatal("found no tables")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var c *ruleCase
		for i, line := range strings.Split(string(text), "\n") {
			event, action, _ := strings.Cut(line, " -> ")
			switch words := strings.Fields(event); {
			case len(words) == 0, words[0] == "#":
			case words[0] == "case":
				c = &ruleCase{circumstances: circumstances{isConnected: true}, conn: new(connection)}
			default:
				want := expandRepeats(action)
				if got := c.apply(words[0], words[1:], want); got != want {
					t.Errorf("%s:%d: %s -> %s, want %s", file, i+1, event, got, want)
				}
			}
		}
	}
}

func expandRepeats(action string) string {
	var words []string
	for _, word := range strings.Fields(action) {
		word, times, _ := strings.Cut(word, "*")
		count, _ := strconv.Atoi(times)
		for range max(count, 1) {
			words = append(words, word)
		}
	}
	return strings.Join(words, " ")
}

func milliseconds(d time.Duration) string { return fmt.Sprint(float64(d) / float64(time.Millisecond)) }

func dialOrWait(dials bool) string {
	if dials {
		return "dial"
	}
	return "wait"
}

func (c *ruleCase) apply(event string, args []string, want string) (action string) {
	d, _ := time.ParseDuration(strings.Join(args, "") + "ms")
	at, longest := time.Unix(0, 0).Add(d), func(d time.Duration) time.Duration { return d }
	switch event {
	case "round":
		return milliseconds(roundPause(d))
	case "retry":
		return milliseconds(renewalPause(c.circumstances.shortestTTL, d))
	case "dial":
		return dialOrWait(c.dials.allow(at, maxDialPause, longest))
	case "rebalance":
		return dialOrWait(c.rebalances.allow(at, maxRebalancePause, longest))
	case "repeat":
		return milliseconds(repeatAfter(d))
	case "refused":
		return afterRefusal(args)
	case "proxy":
		code := map[string]codes.Code{"400": codes.Internal, "401": codes.Unauthenticated, "403": codes.PermissionDenied, "404": codes.Unimplemented}[args[0]]
		return retryOrFail(cmp.Or(code, codes.Unknown), "unexpected HTTP status code received from server: "+args[0], args[1])
	case "unimplemented":
		return retryOrFail(codes.Unimplemented, "", args[0])
	case "lacks-method":
		return retryOrFail(codes.Unimplemented, "unknown method History for service distlock.v1.LockService", args[0])
	}
	if event == "endpoints" || c.choice.current != nil {
		return c.applyToChoice(event, args, d)
	}
	return c.applyToSilence(event, d, len(strings.Fields(want)))
}

func (c *ruleCase) applyToSilence(event string, d time.Duration, ticks int) (action string) {
	switch event {
	case "ttl":
		c.circumstances.shortestTTL = d
	case "connected", "dialing":
		c.circumstances.isConnected = event == "connected"
	case "lone":
		c.circumstances.isLone = true
	case "saw-silence":
		c.circumstances.sawSilence = true
	case "interval":
		return milliseconds(tickInterval(c.circumstances.shortestTTL))
	case "heard":
		c.silence.restart()
		c.received++
	case "ticks":
		var steps []string
		for range ticks {
			steps = append(steps, []string{"wait", "probe", "probe-all", "switch"}[c.silence.tick(c.circumstances)])
		}
		return strings.Join(steps, " ")
	case "checked":
		c.silence.checked(d)
	case "renewed":
		c.silence.renewed(d)
		c.renewals.renewed()
	case "redirected":
		c.silence.redirected(c.circumstances.shortestTTL, c.renewals.waited(d))
	case "redial":
		return dialOrWait(c.silence.redial(d, c.circumstances))
	default:
		return c.applyToRenewals(event, d)
	}
	return ""
}

func (c *ruleCase) applyToRenewals(event string, at time.Duration) (action string) {
	switch event {
	case "sent":
		c.renewals.sent(c.conn, c.received, at)
	case "moved":
		c.conn = new(connection)
	case "due":
		if c.renewals.leave(c.conn, c.received, at, c.circumstances.shortestTTL, c.circumstances.isLone) {
			return "leave"
		}
		return "stay"
	default:
		return "an unknown event"
	}
	return ""
}

func (c *ruleCase) applyToChoice(event string, args []string, d time.Duration) (action string) {
	choice := &c.choice
	switch event {
	case "endpoints":
		for i, name := range args {
			if i == len(choice.endpoints) {
				choice.endpoints = append(choice.endpoints, &fakeEndpoint{number: i})
			}
			choice.endpoints[i].known = map[string]state{"ready": ready, "dialing": dialing, "idle": idle, "down": down, "silent": silent}[name]
		}
		if choice.current == nil {
			choice.current = choice.endpoints[0]
		}
	case "failed":
		toDial := choice.failOver()
		action = fmt.Sprint("use ", choice.current.number)
		if choice.hasFailed(choice.current) {
			action = fmt.Sprint("retry ", choice.current.number)
		}
		action += listEndpoints("dial", toDial)
	case "learned":
		for _, arg := range args {
			number, _ := strconv.Atoi(arg)
			forgotten, toDial := choice.learn(&fakeEndpoint{number: number})
			action += listEndpoints("forget", forgotten) + listEndpoints("dial", toDial)
		}
		return strings.TrimSpace(action)
	case "succeeded":
		choice.endRound()
	case "renewed":
		return dialOrWait(choice.renewed(d) && choice.needsStandby())
	default:
		return "an unknown event"
	}
	return action
}

func listEndpoints(verb string, endpoints []*fakeEndpoint) string {
	if len(endpoints) == 0 {
		return ""
	}
	return " " + verb + " " + strings.Join(mapSlice(endpoints, func(e *fakeEndpoint) string { return strconv.Itoa(e.number) }), " ")
}

func retryOrFail(code codes.Code, message, when string) (action string) {
	r := retries{cs: new(connections), conn: &connection{endpoint: new(endpoint)}, endpoints: 1}
	r.cs.answered.Store(when == "later")
	if r.decide(classify(r.cs.asOutage(status.Error(code, message)))) != nil {
		return "fail"
	}
	return "retry"
}

func afterRefusal(args []string) (action string) {
	e := failureError(&pb.Failure{Code: int32(codes.ResourceExhausted), Reason: strings.Trim(args[0], "-"), Metadata: map[string]string{"executed": args[1]}})
	id, _ := strconv.ParseUint(args[3], 10, 64)
	lowest, _ := strconv.ParseUint(args[4], 10, 64)
	if mayForget(e, args[2] == "first", &pb.AcquireRequest{RequestId: id, LowestOpenRequestId: lowest}) {
		return "forget"
	}
	return "abandon"
}
