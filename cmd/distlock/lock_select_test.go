package main

import (
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/output"
)

func TestSelectionFindsUnlistedHolder(t *testing.T) {
	lock := client.LockInfo{Name: "gpu", HolderCount: 101, Holders: []client.Holder{{Token: 1, Principal: "token:other"}}}
	lease := client.LeaseInfo{Principal: "token:ci", Holds: []client.Hold{{Token: 101, Locks: []client.HeldLock{{Name: "gpu"}}}}}
	s := lockSelection{filter: leaseFilter{principal: "token:ci"}, splits: true, leases: output.SliceSeq([]client.LeaseInfo{lease})}
	list, err := s.entriesOf(lock)
	if err != nil || len(list) != 1 || lockRow(list[0], false)[1] != "101" {
		t.Errorf("entries = %+v, %v, want one with token 101", list, err)
	}
}
