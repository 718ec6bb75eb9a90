package client

import (
	"errors"
	"testing"
)

// TestClusterChangeIsReportedOnce checks that each change causes one warning and ends all
// leases. An in-memory server has no cluster ID and does not count as a change.
func TestClusterChangeIsReportedOnce(t *testing.T) {
	var reported []ClusterError
	c := newClient(WithOnWarning(func(w Warning) {
		var other *ClusterError
		if !errors.As(w.Err, &other) || w.LeaseID != 0 {
			t.Errorf("%+v", w)
			return
		}
		reported = append(reported, *other)
	}))
	defer c.Close()
	s := &session{id: 1, cluster: c.conns.cluster.Load(), cancel: func(error) {}}
	c.renewal.sessions = map[uint64]*session{1: s}
	for _, id := range []string{"", "a", "a", "", "a", "b", "", "b", "a"} {
		c.conns.observeCluster(c.conns.cluster.Load(), id)
		if s.ended != (c.conns.cluster.Load().id == "b" || len(c.renewal.sessions) == 0) || s.ended != (s.cluster != c.conns.cluster.Load()) {
			t.Errorf("at cluster %q: %+v", id, s)
		}
	}
	all := make(chan struct{})
	c.callbacks.add(func() { close(all) })
	<-all
	if len(reported) != 2 || reported[0] != (ClusterError{"a", "b"}) || reported[1] != (ClusterError{"b", "a"}) {
		t.Errorf("%+v", reported)
	}
}
