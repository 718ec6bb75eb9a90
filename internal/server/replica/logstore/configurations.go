package logstore

import (
	"cmp"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// Configurations tracks the configurations in the log by index. Raft does not expose the
// indexes: in 1.7.3, GetConfiguration returns the members but always reports index 0.
type Configurations struct {
	mu   sync.Mutex
	list []Configuration // in order of index
}

// Configuration is the membership as of a log entry.
type Configuration struct {
	Index   uint64
	Servers raft.Configuration
}

// Add adds the configuration at an index.
func (c *Configurations) Add(index uint64, servers raft.Configuration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := slices.BinarySearchFunc(c.list, index, func(x Configuration, index uint64) int { return cmp.Compare(x.Index, index) })
	if found {
		c.list[i].Servers = servers
	} else {
		c.list = slices.Insert(c.list, i, Configuration{index, servers})
	}
	if n := len(c.list) - 16; n > 0 { // at most one of them is not committed
		c.list = slices.Delete(c.list, 0, n)
	}
}

// record adds the configurations among entries that were written to the log.
func (c *Configurations) record(logs []*raft.Log) {
	for _, l := range logs {
		if l.Type == raft.LogConfiguration {
			c.Add(l.Index, raft.DecodeConfiguration(l.Data))
		}
	}
}

// truncate drops the configurations at or after an index, which were deleted from the log.
func (c *Configurations) truncate(from uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = slices.DeleteFunc(c.list, func(x Configuration) bool { return x.Index >= from })
}

// Latest returns the last configuration, committed or not, or the zero value if there is none.
func (c *Configurations) Latest() Configuration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.list) == 0 {
		return Configuration{}
	}
	return c.list[len(c.list)-1]
}

// Have reports whether a server is in any of the tracked configurations.
func (c *Configurations) Have(id raft.ServerID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.list, func(x Configuration) bool {
		return slices.ContainsFunc(x.Servers.Servers, func(s raft.Server) bool { return s.ID == id })
	})
}
