package main

import (
	"strings"
	"testing"

	"github.com/distlock/distlock/client"
)

func TestDownMemberIsNotCountedAsExpectation(t *testing.T) {
	var got strings.Builder
	showVerdicts(&got, []client.Verdict{
		{Kind: "member", Name: "n3", Rules: "responds", Cause: "down", Reason: "the leader has not reached it for 1m"},
		{Kind: "lock", Name: "n3", Rules: "runs at most 1h", Declared: true, Met: true, Reason: "it is not running"},
	})
	const want = `STATUS  NAME       RULES
unmet   member n3  responds
        the leader has not reached it for 1m
met     n3         runs at most 1h
        it is not running
1 of 1 expectation met, and 1 other problem
`
	if got.String() != want {
		t.Errorf("the table is\n%s\nwant\n%s", &got, want)
	}
}
