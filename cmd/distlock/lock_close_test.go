package main

import (
	"testing"

	"github.com/distlock/distlock/client"
)

func TestIsElection(t *testing.T) {
	value := map[string]string{"value": "http://10.0.0.7"}
	for name, c := range map[string]struct {
		lock client.LockInfo
		want bool
	}{
		"a job and its waiter":        {client.LockInfo{Holders: []client.Holder{{}}, Waiters: []client.Waiter{{}}}, false},
		"a leader with a value":       {client.LockInfo{Holders: []client.Holder{{Metadata: value}}}, true},
		"a candidate with a value":    {client.LockInfo{Waiters: []client.Waiter{{Metadata: value}}}, true},
		"a declared standby":          {client.LockInfo{Waiters: []client.Waiter{{Standby: true}}}, true},
		"a shared holder with values": {client.LockInfo{Holders: []client.Holder{{Shared: true, Metadata: value}}}, false},
		"a standby for a semaphore":   {client.LockInfo{Waiters: []client.Waiter{{Shared: true, Standby: true}}}, false},
	} {
		if got := isElection(c.lock); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
