package transport

import (
	"context"
	"slices"

	"github.com/distlock/distlock/internal/division"
	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/server/expect"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Expectations returns the leader's verdicts on the locks that the caller may read.
func (s *lockService) Expectations(ctx context.Context, _ *pb.ExpectationsRequest) (*pb.ExpectationsResponse, error) {
	c := callerOf(ctx)
	err := c.mayList("", false)
	if err == nil {
		s.work.yield(func() { err = s.m.Confirm(ctx) })
	}
	if err != nil {
		return nil, err
	}
	out := &pb.ExpectationsResponse{}
	for _, v := range s.cfg.Verdicts() {
		if v.Kind == expect.KindFile && !c.mayReadAll("") { // the error may quote any entry
			v.Reason = "the leader has rejected it, so entries may be missing or out of date; an operator sees why with distlock doctor"
		}
		if c.maySee(v) {
			out.Verdicts = append(out.Verdicts, verdictProto(v))
		}
	}
	yieldToOthers(ctx)
	return out, nil
}

// maySee reports whether the caller may read every lock that a verdict is about.
func (c *caller) maySee(v expect.Verdict) bool {
	switch v.Kind {
	case expect.KindMember, expect.KindFile: // these concern every caller
		return true
	case expect.KindPrefix:
		return c.mayReadAll(v.Name)
	case expect.KindGroup:
		return c.mayReadAll(division.Group(v.Name).ItemLock("")) && c.mayReadAll(v.Name+division.WorkersInfix)
	}
	return c.rights.May(auth.Read, v.Name)
}

// mayReadAll reports whether the caller may read every lock under a prefix.
func (c *caller) mayReadAll(prefix string) bool {
	return slices.ContainsFunc(c.rights.Allowed(auth.Read), func(p auth.Pattern) bool { return p.Prefix && p.Matches(prefix) })
}

func verdictProto(v expect.Verdict) *pb.Verdict {
	out := &pb.Verdict{Kind: v.Kind, Name: v.Name, Rules: v.Rules, Declared: v.IsDeclared, Met: v.Cause == "", Cause: v.Cause, Reason: v.Reason}
	if v.LastSuccess != 0 {
		out.LastSuccessAt = timestamp(v.LastSuccess)
	}
	return out
}
