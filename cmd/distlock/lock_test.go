package main

import (
	"strings"
	"testing"

	"github.com/distlock/distlock/client"
)

func TestHolderWithoutOwner(t *testing.T) {
	for want, holder := range map[string]client.Holder{
		"held by alice with":             {Owner: "alice", Principal: "token:ci"},
		"held by token:ci with":          {Principal: "token:ci"},
		"held by an unnamed client with": {Principal: "anonymous"},
	} {
		if got := describeObstacle(client.Obstacle{Holders: []client.Holder{holder}}); !strings.HasPrefix(got, want) {
			t.Errorf("description = %q, want it to start with %q", got, want)
		}
	}
}
