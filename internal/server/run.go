package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica"
)

// Run serves requests until ctx is canceled, then drains and returns nil. If the log fails, Run
// returns that error. In either case, the log and the ports are closed when it returns.
func (s *Server) Run(ctx context.Context) error {
	s.logStartup()
	loop, stopLoop := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLoop()
	stopping, stop := context.WithCancel(ctx) // canceled when this node stops reporting SERVING
	defer stop()

	tasks := &taskGroup{failed: make(chan error, 1)}
	s.startHTTP()
	tasks.start(func() error {
		err := s.manager.Run(loop)
		if err == nil && loop.Err() == nil {
			err = errors.New("the log was closed")
		}
		return err
	})
	s.startServing(tasks, stopping, loop)
	tasks.start(func() error { s.pollFiles(loop); return nil })
	var readers sync.WaitGroup
	for _, r := range s.reloadables {
		readers.Go(func() { s.serveReloads(loop, r) })
	}
	if s.access.issuers != nil {
		readers.Go(func() { s.access.issuers.Run(loop) })
	}
	if len(s.cfg.MetricsGroups) > 0 {
		readers.Go(func() { s.pollGroups(loop) })
	}
	if s.access.policy.Load() != nil {
		readers.Go(func() { s.pollCaps(loop) })
	}
	if s.replica != nil {
		readers.Go(func() { s.pollDataDir(loop) })
		readers.Go(func() { s.pollSettings(stopping) })
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-tasks.failed:
	}
	dirGone := errors.Is(err, replica.ErrDirectoryGone) && s.replica.Alone()
	if dirGone { // do not exit: a supervisor would restart the server empty, and it would grant the same locks again
		s.closeHistory(ctx) // another server may take over the path
		<-ctx.Done()
	}
	stop()
	s.draining.Store(true)
	drainCtx, cancel := context.WithTimeout(context.Background(), s.cfg.DrainTimeout)
	defer cancel()
	s.transport.SetServing(false)
	if err == nil {
		s.cfg.Logger.Info("shutting down; waiting for in-flight calls", zap.Duration("within", s.cfg.DrainTimeout))
		if s.isMember() {
			s.replica.Retire()
			s.transferLeadership(drainCtx)
			s.letClientsMove(drainCtx)
		}
		s.manager.Drain()
	}
	s.transport.Stop(drainCtx)
	httpCtx, cancelHTTP := context.WithTimeout(context.Background(), minCloseTime) // HTTP responses drain during the remaining steps
	defer cancelHTTP()
	stopLoop()
	tasks.group.Wait()
	s.listener.Close()
	if closeErr := s.closeLog(drainCtx); closeErr != nil && err == nil {
		err = closeErr
	}
	s.closeAudit(drainCtx)
	s.waitForReaders(&readers)
	s.stopHTTP(httpCtx)
	if dirGone { // the shutdown was requested, and the error has already been logged
		err = nil
	}
	if err == nil {
		s.cfg.Logger.Info("stopped")
	}
	return err
}

// startServing starts the tasks that serve clients and peers. They exit when loop is canceled.
// Once stopping is canceled, the health service stops reporting SERVING.
func (s *Server) startServing(tasks *taskGroup, stopping, loop context.Context) {
	reportHealth := func() error { s.updateServingStatus(stopping, loop); return nil }
	if s.isMember() {
		tasks.start(s.serve)
		tasks.start(func() error { return s.transport.ServePeers(s.replica.Forwarded()) })
		tasks.start(reportHealth)
		tasks.start(func() error { return s.join(loop) })
		tasks.start(func() error { return s.announce(loop) })
		return
	}
	tasks.start(func() error {
		// Calls that arrive before this server becomes leader wait in the listen queue.
		select {
		case <-s.manager.Ready():
			s.transport.SetServing(true)
			if s.replica != nil {
				tasks.start(reportHealth)
			}
		case <-loop.Done():
		}
		return s.serve()
	})
}

// serve serves clients until the transport stops.
func (s *Server) serve() error {
	if err := s.transport.Serve(s.listener); err != nil {
		return fmt.Errorf("failed to serve on %s: %w", s.Addr(), err)
	}
	return nil
}

// closeLog closes the history and the log.
func (s *Server) closeLog(drainCtx context.Context) error {
	if s.replica == nil {
		return s.log.Close()
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTime(drainCtx))
	defer cancel()
	s.closeHistory(ctx)
	return s.replica.CloseWithin(closeTime(drainCtx))
}

// closeAudit writes the last audit log entries.
func (s *Server) closeAudit(drainCtx context.Context) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTime(drainCtx))
	defer cancel()
	if err := s.access.audit.Close(ctx); err != nil {
		s.cfg.Logger.Warn("the last audit log entries may have been lost", zap.Error(err))
	}
}

// closeTime is how long to wait for a file on a disk that may hang: until the drain deadline, but at least minCloseTime.
func closeTime(drainCtx context.Context) time.Duration {
	deadline, _ := drainCtx.Deadline()
	return max(time.Until(deadline), minCloseTime)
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

// taskGroup runs the server's long-lived goroutines and keeps their first error.
type taskGroup struct {
	group  sync.WaitGroup
	failed chan error // holds the first error
}

// start runs a task, which returns nil when it finishes or is canceled. An error stops the server.
func (p *taskGroup) start(run func() error) {
	p.group.Go(func() {
		if err := run(); err != nil {
			select {
			case p.failed <- err:
			default:
			}
		}
	})
}
