package server

import (
	"context"
	"sync/atomic"

	"github.com/distlock/distlock/internal/server/metrics"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// This file gives package server_test access to internals. Tests that use kit/rig must be in that
// package, because rig imports this one.

const (
	MinCloseTime  = minCloseTime
	PollInterval  = pollInterval
	ReloadTimeout = reloadTimeout
)

func (c *Config) SetDiskSpace(f func(dir string) (free, size uint64)) { c.diskSpace = f }

func (s *Server) Draining() *atomic.Bool          { return &s.draining }
func (s *Server) Log() lease.Log                  { return s.log }
func (s *Server) SetLog(log lease.Log)            { s.log = log }
func (s *Server) PolicyHash() string              { return s.access.policy.Load().Hash() }
func (s *Server) Ready(ctx context.Context) error { return s.ready(ctx) }
func (s *Server) Store() *lease.Store             { return s.store }
func (s *Server) Consumers() []*pb.Consumer       { return s.transport.Consumers() }
func (s *Server) Usage() []metrics.Limit          { return s.limitMetrics() }

// PollFiles reloads the files that have changed, as the periodic poll does.
func (s *Server) PollFiles(ctx context.Context) { s.reloadAll(ctx, false) }

// AddReloadable adds a set of files that read applies. Call it before Run.
func (s *Server) AddReloadable(name, what string, read func() error) {
	s.reloadables = append(s.reloadables, &reloadable{name: name, what: what, requests: make(chan reloadRequest), read: read})
}
