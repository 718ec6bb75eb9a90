package rig

import (
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// WithHistory enables the lock history of a durable server.
func WithHistory(c *server.Config) { c.HistoryAge, c.HistoryBytes = 24*time.Hour, 64<<20 }

// WithHTTP enables a server's HTTP port.
func WithHTTP(c *server.Config) { c.HTTPAddress = "127.0.0.1:0" }

// WithMetrics enables a server's metrics port.
func WithMetrics(c *server.Config) { c.MetricsAddress = "127.0.0.1:0" }

// InMemory returns the configuration of a server with an in-memory log and an in-memory network.
func InMemory() server.Config {
	return server.Config{Address: "127.0.0.1", InMemory: true, Version: "test", SegmentBytes: 1 << 20, Listen: memnet.Listen, Dial: memnet.DialContext}
}

// OverTCP makes a server use the real network. The test must not run in a synctest bubble.
func OverTCP(c *server.Config) { c.Listen, c.Dial = server.Defaults().Listen, server.Defaults().Dial }

// Durable makes a server keep its log in dir.
func Durable(dir string) func(*server.Config) {
	return func(c *server.Config) { c.InMemory, c.DataDir = false, dir }
}
