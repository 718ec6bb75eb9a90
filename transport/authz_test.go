package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	"github.com/distlock/distlock/transport/limits"
)

// judge is a manager that leads or not. An anonymous client holds a/x and r/1
// together: lease 1, token 1, request 1.
type judge struct {
	manager
	leads bool
	below int // its level is so much too low
}

func (j *judge) Status() lease.Status {
	return lease.Status{Leader: j.leads, Hint: "leader:1", Level: levelPrincipals - machine.Level(j.below)}
}

func (j *judge) Foreign(by *lease.Caller, which machine.Release) *lease.Refusal {
	return anonymousHold().Foreign(by, &which)
}

func (j *judge) Repeats(*lease.AcquireRequest) bool { return false }

func (j *judge) StaleLock(name string) (lease.LockInfo, uint64, error) {
	k, _ := anonymousHold().Lock(name)
	return lease.LockInfo{Lock: k}, 0, nil
}

func anonymousHold() *machine.Machine {
	m, by := machine.New(0), machine.Caller{Principal: auth.Anonymous}
	m.Apply(machine.Batch{Commands: []machine.Command{
		&machine.Declare{Caller: by, Name: "r/1"},
		&machine.Acquire{Caller: by, Request: 1, Names: []string{"a/x", "r/1"}, Mode: machine.Exclusive, TTL: 9},
	}})
	return m
}

func gateOf(t *testing.T, leads bool, policy string) *gate {
	t.Helper()
	p, err := auth.Parse([]byte(policy))
	if err != nil {
		t.Fatal(err)
	}
	return newGate(Access{Policy: func() *auth.Policy { return p }}, &judge{leads: leads})
}

const annsPolicy = `
roles:
  a: {rules: [{prefix: "a/", allow: [acquire]}, {prefix: "r/", allow: [acquire, read]}]}
  r: {rules: [{prefix: "r/", allow: [acquire]}]}
bindings:
  - {role: a, principals: ["token:ann"]}
  - {role: r, principals: ["token:ron"]}
`

// callOn returns a call on a connection of a client or a member, which claims a principal.
func callOn(c *conn, principal string) *call {
	c.remote, c.server = &net.TCPAddr{}, &Server{limiter: limits.New(limits.Config{})}
	if principal == "" {
		return &call{conn: c}
	}
	return &call{conn: c, headers: metadata.Pairs(principalKey, principal)}
}

// as returns ctx with an authenticated call.
func (g *gate) as(ctx context.Context, c *call) context.Context {
	var err error
	if c.caller, err = g.authenticate(c); err != nil {
		panic(err)
	}
	return context.WithValue(ctx, callKey{}, c)
}

// submit authenticates a call and authorizes its operation.
func (g *gate) submit(c *call, op lease.Operation) error {
	by, err := g.authenticate(c)
	if err != nil {
		return err
	}
	return by.submit(op)
}

// TestTheLeaderJudges: a node that does not lead sends what it would refuse to
// the leader, whose policy counts; and members are believed, clients are not.
func TestTheLeaderJudges(t *testing.T) {
	member, client := &conn{peer: true}, &conn{identity: auth.Identity{Principal: auth.Anonymous}}
	acquire := func() lease.Operation { return &lease.AcquireRequest{Names: []string{"a/x"}} }
	for _, row := range []struct {
		name  string
		call  *call
		leads bool
		want  string
	}{
		{"a member for ann", callOn(member, "token:ann"), true, ""},
		{"a member for bob", callOn(member, "token:bob"), true, "token:bob"},
		{"a member of an older build", callOn(member, ""), true, "anonymous"},
		{"a client that says that it is ann", callOn(client, "token:ann"), true, "anonymous"},
		{"a client that says that it is a member", callOn(client, asMember), true, "anonymous"},
		{"a follower asked by anonymous", callOn(client, ""), false, "leader:1"},
	} {
		err := gateOf(t, row.leads, annsPolicy).submit(row.call, acquire())
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: %v", row.name, err)
		}
		if !row.leads && !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("%s: %v", row.name, err)
		}
	}
	if c, err := gateOf(t, true, annsPolicy).authenticate(callOn(member, asMember)); err != nil || c.mayAdminister() != nil {
		t.Errorf("a member's own call: %v", err)
	}
}

// TestALeaseOfAnonymousClients is theirs as of one principal: another may not use it,
// whatever locks he may acquire, and end it only if he may break all that it holds.
func TestALeaseOfAnonymousClients(t *testing.T) {
	g := gateOf(t, true, `
roles:
  all: {rules: [{prefix: "", allow: [acquire, declare]}]}
  one: {rules: [{prefix: "r/", allow: [acquire, declare, force]}]}
  both: {rules: [{prefix: "", allow: [acquire, declare]}, {prefix: "r/", allow: [force]}, {prefix: "a/", allow: [force]}]}
bindings:
  - {role: all, principals: ["anonymous", "token:all"]}
  - {role: one, principals: ["token:one"]}
  - {role: both, principals: ["token:both"]}
`)
	for _, row := range []struct {
		op   func() lease.Operation
		ends bool // or uses it
	}{
		{func() lease.Operation { return &lease.AcquireRequest{Names: []string{"r/2"}, Lease: 1} }, false},
		{func() lease.Operation { return &lease.SetMetadataRequest{Name: "r/1", Lease: 1, Token: 1} }, false},
		{func() lease.Operation { return &lease.SetMetadataRequest{Name: "r/1", Token: 1} }, false},
		{func() lease.Operation { return &lease.ReleaseRequest{Lease: 1, Token: 1} }, true},
		{func() lease.Operation { return &lease.ReleaseRequest{Name: "r/1", Token: 1} }, true},
		{func() lease.Operation { return &lease.ReleaseClockRequest{Name: "r/1", Clock: 1} }, true},
		{func() lease.Operation { return &lease.UndeclareRequest{Name: "r/1"} }, true},
		{func() lease.Operation { return &lease.RecallRequest{Name: "r/1", Token: 1} }, true},
		{func() lease.Operation { return &lease.RecallRequest{Name: "r/1"} }, true},
		{func() lease.Operation { return &lease.RevokeLeaseRequest{Lease: 1} }, true},
		{func() lease.Operation { return &lease.AbandonRequest{Lease: 1, Requests: []lease.RequestID{1}} }, true},
		{func() lease.Operation { return &lease.AbandonRequest{Lease: 1, EndLease: true} }, true},
	} {
		for who, ok := range map[string]bool{auth.Anonymous: true, "token:all": false, "token:one": false, "token:both": row.ends} {
			err := g.submit(callOn(&conn{peer: true}, who), row.op())
			var refusal *lease.Refusal
			if (err == nil) != ok || err != nil && (!errors.As(err, &refusal) || refusal.Reason != machine.ReasonNotOwner) {
				t.Errorf("%+v by %s: %v", row.op(), who, err)
			}
		}
	}
	// Who asks with a clock that is not the lock's is told that, and not whose it is.
	if err := g.submit(callOn(&conn{peer: true}, "token:all"), &lease.ReleaseClockRequest{Name: "r/1", Clock: 7}); err != nil {
		t.Errorf("with another clock: %v", err)
	}
	free := newGate(Access{}, &judge{leads: true})
	if err := free.submit(callOn(&conn{peer: true}, "cert:ann"), &lease.RevokeLeaseRequest{Lease: 1}); err != nil {
		t.Errorf("without a policy: %v", err)
	}
}

// TestBelowTheLevelOfPrincipals a policy lets nobody make a lease that would
// belong to nobody.
func TestBelowTheLevelOfPrincipals(t *testing.T) {
	g := gateOf(t, true, annsPolicy)
	j := g.m.(*judge)
	j.below = 1
	ctx := callOn(&conn{peer: true}, "token:ann")
	acquire := func() error {
		err := g.submit(ctx, &lease.AcquireRequest{Names: []string{"a/x"}})
		return err
	}
	var low *levelError
	if err := acquire(); !errors.As(err, &low) {
		t.Errorf("%v", err)
	}
	j.below = 0
	if err := acquire(); err != nil {
		t.Errorf("%v", err)
	}
	free := newGate(Access{}, &judge{leads: true, below: 1})
	if err := free.submit(ctx, &lease.AcquireRequest{Names: []string{"a/x"}}); err != nil {
		t.Errorf("without a policy: %v", err)
	}
}

// TestACertificateEnds with the connection that it began.
func TestACertificateEnds(t *testing.T) {
	g := newGate(Access{}, &judge{leads: true})
	c := &conn{identity: auth.Identity{Principal: "cert:ann", Expires: time.Now().Add(time.Hour)}}
	if by, err := g.authenticate(callOn(c, "")); err != nil || by.principal != "cert:ann" {
		t.Errorf("%+v, %v", by, err)
	}
	c.identity.Expires = time.Now().Add(-time.Second)
	var unknown *auth.AuthError
	if _, err := g.authenticate(callOn(c, "")); !errors.As(err, &unknown) || unknown.Reason != auth.CertificateExpired {
		t.Errorf("%v", err)
	}
}

// TestACircleIsHidden where it goes through locks that may not be read.
func TestACircleIsHidden(t *testing.T) {
	g := gateOf(t, true, annsPolicy)
	c, err := g.authenticate(callOn(&conn{peer: true}, "token:ann"))
	if err != nil {
		t.Fatal(err)
	}
	r := lease.Reply{Err: &lease.Refusal{Reason: machine.ReasonDeadlock, Name: "r/x", Circle: []machine.Link{
		{Actor: "mine", Name: "r/x", Lease: 1}, {Actor: "secret", Name: "a/secret", Lease: 2}, {Actor: "mine", Name: "r/x"},
	}}}
	c.redact(&r)
	var refusal *lease.Refusal
	if !errors.As(r.Err, &refusal) || strings.Contains(r.Err.Error(), "secret") || refusal.Circle[1] != (machine.Link{}) || refusal.Circle[0].Name != "r/x" {
		t.Errorf("%v", r.Err)
	}
	if got, want := r.Err.Error(), `would deadlock: mine waits for "r/x" held or awaited by somebody whom you may not see waits for a lock held or awaited by mine`; !strings.Contains(got, want) {
		t.Errorf("%s", got)
	}
	timeout := lease.Reply{Err: &lease.WaitTimeoutError{Explain: lease.Explanation{Obstacles: []lease.Obstacle{
		{Obstacle: machine.Obstacle{Name: "a/x", HolderCount: 1, Holders: []machine.Holder{{Owner: "secret"}}, Ahead: []machine.Waiter{{Owner: "secret"}}}},
		{Obstacle: machine.Obstacle{Name: "r/x", Holders: []machine.Holder{{Owner: "shown"}}}},
	}}}}
	c.redact(&timeout)
	var out *lease.WaitTimeoutError
	if !errors.As(timeout.Err, &out) || out.Explain.Obstacles[0].Holders != nil || out.Explain.Obstacles[0].Ahead != nil || out.Explain.Obstacles[0].HolderCount != 1 || len(out.Explain.Obstacles[1].Holders) != 1 {
		t.Errorf("%+v", timeout.Err)
	}
}

// TestTheGateCostsNoMemory for a caller that is known.
func TestTheGateCostsNoMemory(t *testing.T) {
	g := gateOf(t, true, annsPolicy)
	own := callOn(&conn{identity: auth.Identity{Principal: "token:ann"}}, "")
	op := &lease.AcquireRequest{Names: []string{"a/x"}}
	if n := testing.AllocsPerRun(100, func() {
		if err := g.submit(own, op); err != nil {
			t.Error(err)
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkGate is the cost of finding out who calls and what they may do.
func BenchmarkGate(b *testing.B) {
	p, err := auth.Parse([]byte(annsPolicy + "  - {role: a, principals: [\"cert:ann\"]}\n"))
	if err != nil {
		b.Fatal(err)
	}
	g := newGate(Access{Policy: func() *auth.Policy { return p }}, &judge{leads: true})
	ctx := callOn(&conn{identity: auth.Identity{Principal: "cert:ann", Expires: time.Now().Add(time.Hour)}}, "")
	op := &lease.AcquireRequest{Names: []string{"a/x"}}
	b.ReportAllocs()
	for b.Loop() {
		if err := g.submit(ctx, op); err != nil {
			b.Fatal(err)
		}
	}
}
