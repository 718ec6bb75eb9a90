package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica"
)

// Run serves until ctx ends, then drains and returns nil. When the log fails it
// returns why. In every case the log is closed and the port free when it
// returns.
func (s *Server) Run(ctx context.Context) error {
	s.announce()
	loop, stopLoop := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLoop()
	stopping, stop := context.WithCancel(ctx) // ends when this node no longer reports that it serves
	defer stop()

	all := &parts{failed: make(chan error, 1)}
	s.startWeb()
	all.start(func() error {
		err := s.manager.Run(loop)
		if err == nil && loop.Err() == nil {
			err = errors.New("the log was closed")
		}
		return err
	})
	s.startServing(all, stopping, loop)
	all.start(func() error { s.pollFiles(loop); return nil })
	var readers sync.WaitGroup
	for _, r := range s.reloaded {
		readers.Go(func() { s.serveReloads(loop, r) })
	}
	if s.replica != nil {
		readers.Go(func() { s.measure(loop) })
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-all.failed:
	}
	empty := errors.Is(err, replica.ErrDirectoryGone) && s.replica.Alone()
	if empty { // a supervisor would start it again without its directory, and it would grant the same locks
		<-ctx.Done()
	}
	stop()
	s.draining.Store(true)
	bounded, cancel := context.WithTimeout(context.Background(), s.cfg.DrainTimeout)
	defer cancel()
	s.transport.SetServing(false)
	if err == nil {
		s.cfg.Logger.Info("stopping: calls under way may finish", zap.Duration("within", s.cfg.DrainTimeout))
		if s.isMember() {
			s.handOver(bounded)
		}
		s.manager.Drain()
	}
	s.transport.Stop(bounded)
	answers, cut := context.WithTimeout(context.Background(), minCloseTime) // by HTTP, while the rest ends
	defer cut()
	stopLoop()
	all.group.Wait()
	s.listener.Close()
	if closeErr := s.closeLog(bounded); closeErr != nil && err == nil {
		err = closeErr
	}
	if auditErr := s.access.audit.Close(bounded); auditErr != nil {
		s.cfg.Logger.Warn("the audit may lack its last lines", zap.Error(auditErr))
	}
	s.waitForReaders(&readers)
	s.stopWeb(answers)
	if empty { // it stopped on request, and the error is in the log
		err = nil
	}
	if err == nil {
		s.cfg.Logger.Info("stopped")
	}
	return err
}

// startServing starts the parts that serve clients and members. They end with loop. Once
// stopping has ended, the health service no longer reports that this node serves.
func (s *Server) startServing(all *parts, stopping, loop context.Context) {
	reportHealth := func() error { s.updateServingStatus(stopping, loop); return nil }
	if s.isMember() {
		all.start(s.serve)
		all.start(func() error { return s.transport.ServePeers(s.replica.Forwarded()) })
		all.start(reportHealth)
		all.start(func() error { return s.join(loop) })
		return
	}
	all.start(func() error {
		// Calls that arrive before the log leads wait in the listen queue.
		select {
		case <-s.manager.Ready():
			s.transport.SetServing(true)
			if s.replica != nil {
				all.start(reportHealth)
			}
		case <-loop.Done():
		}
		return s.serve()
	})
}

// serve serves clients until the transport stops.
func (s *Server) serve() error {
	if err := s.transport.Serve(s.listener); err != nil {
		return fmt.Errorf("serving on %s ended: %w", s.Addr(), err)
	}
	return nil
}

// closeLog closes the log. It waits for a hanging disk as long as the drain
// lasts, and at least minCloseTime.
func (s *Server) closeLog(bounded context.Context) error {
	if s.replica == nil {
		return s.log.Close()
	}
	deadline, _ := bounded.Deadline()
	return s.replica.CloseWithin(max(time.Until(deadline), minCloseTime))
}

const minCloseTime = 500 * time.Millisecond

// waitForReaders waits for the goroutines that read files, but only briefly, because a file system
// may hang.
func (s *Server) waitForReaders(readers *sync.WaitGroup) {
	done := make(chan struct{})
	go func() { readers.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(minCloseTime):
	}
}

// parts runs the server's long-lived goroutines and keeps their first error.
type parts struct {
	group  sync.WaitGroup
	failed chan error // buffered, one: the first error
}

// start runs a part, which returns nil when it is done or told to end. An error stops the server.
func (p *parts) start(run func() error) {
	p.group.Go(func() {
		if err := run(); err != nil {
			select {
			case p.failed <- err:
			default:
			}
		}
	})
}
