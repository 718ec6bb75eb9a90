package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// upgradingManager is a leader at a given level, on which request 7 is already queued.
type upgradingManager struct {
	manager
	level machine.Level
}

func (m *upgradingManager) Status() lease.Status { return lease.Status{Leader: true, Level: m.level} }

func (m *upgradingManager) Repeats(r *lease.AcquireRequest) bool { return r.Request == 7 }

func TestPolicyHoldLimitFailsClosedBelowItsLevel(t *testing.T) {
	g := gateOf(t, true, annsPolicy+`locks: [{prefix: "a/", max-hold: 1h}]`)
	g.m = &upgradingManager{level: machine.LevelHoldLimits - 1}
	for _, c := range []struct {
		name    string
		request lease.RequestID
		want    string
	}{{"a/1", 0, ReasonLevel}, {"a/1", 8, ReasonLevel}, {"a/1", 7, ""}, {"r/1", 8, ""}} {
		op := &lease.AcquireRequest{Names: []string{c.name}, Request: c.request}
		err := g.submit(callOn(&conn{peer: true}, "token:ann"), op)
		if reasonOf(asStatus(err)) != c.want || op.AtMost != 0 { // the manager would reject a retry with a limit
			t.Errorf("%+v: %v, with a limit of %v", c, err, op.AtMost)
		}
	}
}

func TestPolicyCapsMinHold(t *testing.T) {
	g := gateOf(t, true, `bindings: [{role: operator, principals: ["*"]}]
caps: [{principals: ["token:ann"], max-hold-at-least: 1m}]
locks: [{prefix: "a/", max-hold: 1h}]`)
	g.m = &upgradingManager{level: machine.LevelHoldLimits}
	for _, c := range []struct {
		principal string
		atLeast   time.Duration
		want      string
	}{
		{"token:ann", time.Minute, ""},
		{"token:ann", time.Minute + 1, "must be at most 1m0s for token:ann (policy limit max-hold-at-least)"},
		{"token:bob", time.Hour, ""},
		{"token:bob", time.Hour + 1, `must be at most 1h0m0s for the prefix "a/" (policy limit max-hold)`},
	} {
		err := g.submit(callOn(&conn{peer: true}, c.principal), &lease.AcquireRequest{Names: []string{"a/1"}, AtLeast: c.atLeast})
		invalid, isInvalid := errors.AsType[*lease.InvalidError](err)
		isRejected := isInvalid && invalid.Field == "hold_at_least" && invalid.Msg == c.want
		if isAllowed := c.want == "" && err == nil; !isAllowed && !isRejected {
			t.Errorf("%s with %v: got %v, want %q", c.principal, c.atLeast, err, c.want)
		}
	}
}

func TestPolicyAndManagerAcceptSameHoldLimits(t *testing.T) {
	for limit, valid := range map[time.Duration]bool{
		lease.MinHoldLimit - time.Millisecond: false, lease.MinHoldLimit: true, lease.MaxHoldLimit: true, lease.MaxHoldLimit + time.Second: false,
	} {
		if _, err := auth.Parse(fmt.Appendf(nil, "bindings: []\nlocks: [{name: a, max-hold: %v}]", limit)); valid != (err == nil) {
			t.Errorf("%v: %v", limit, err)
		}
	}
}

// TestHoldLimitIsNotForwardedToOlderBuild matters because that build would grant an unlimited hold.
func TestHoldLimitIsNotForwardedToOlderBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			level machine.Level
			req   *pb.AcquireRequest
			sent  bool
		}{
			{machine.LevelHoldLimits - 1, &pb.AcquireRequest{RequestId: 1, Permits: 2, HoldAtMost: durationpb.New(time.Hour)}, false},
			{machine.LevelHoldLimits - 1, &pb.AcquireRequest{RequestId: 1, HoldLimits: true}, true},
			{machine.LevelHoldLimits, &pb.AcquireRequest{RequestId: 1, HoldAtMost: durationpb.New(time.Hour)}, true},
		} {
			f := newForwarder(olderLeader{}, nil, newGate(Access{}, &upgradingManager{level: c.level}), context.Background(), nil, time.Second)
			_, err := f.anonymous(context.Background(), c.req, &grpc.UnaryServerInfo{FullMethod: pb.LockService_Acquire_FullMethodName}, notLeaderHandler)
			if sent := reasonOf(asStatus(err)) != ReasonLevel; sent != c.sent {
				t.Errorf("%v at level %d: %v", c.req, c.level, err)
			}
		}
	})
}

func TestLeaseWithManySlotsFitsIntoResponse(t *testing.T) {
	hold := machine.Hold{
		Locks:   slices.Repeat([]machine.HeldLock{{Name: strings.Repeat("n", 512)}}, 64),
		Options: &machine.Options{AtMost: 1e9, Slots: slices.Repeat([][]machine.Slot{slices.Repeat([]machine.Slot{1<<16 - 1}, machine.MaxSlots)}, 64)},
	}
	var info lease.LeaseInfo
	info.Holds = slices.Repeat([]machine.Hold{hold}, machine.MaxListed)
	out := leaseInfo(info)
	if n := proto.Size(out); n > 4<<20-maxPageBytes {
		t.Errorf("the lease takes %d bytes", n)
	}
	if holds := out.GetHolds(); len(holds) != machine.MaxListed || len(holds[0].GetLocks()[63].GetSlots()) != machine.MaxSlots || holds[len(holds)-1].GetHoldAtMost() == nil {
		t.Error("too much was left out")
	}
}

func (*upgradingManager) CountRefusal(lease.Operation, string) {}
