package server_test

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server"
)

// slowDisk wraps a log store and delays each write.
type slowDisk struct {
	raft.LogStore
	delay atomic.Int64 // a time.Duration
}

func (d *slowDisk) config(c *server.Config) {
	c.SetWrapLog(func(l raft.LogStore) raft.LogStore { d.LogStore = l; return d })
}

// StoreLogs implements raft.LogStore.
func (d *slowDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(d.delay.Load()))
	return d.LogStore.StoreLogs(logs)
}
