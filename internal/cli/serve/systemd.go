package serve

import (
	"context"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server"
)

// runUnderSystemd runs the server, and reports its state to systemd if NOTIFY_SOCKET is set. The
// server counts as ready once its ports and log are open. Waiting for a leader would keep the
// first member of a cluster from starting.
func runUnderSystemd(ctx context.Context, s *server.Server, logger *zap.Logger) error {
	notify := func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			logger.Warn("failed to notify systemd", zap.String("state", state), zap.Error(err))
		}
	}
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		logger.Warn("failed to notify systemd", zap.String("state", daemon.SdNotifyWatchdog), zap.Error(err))
	}
	ctx, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		reportState(ctx, timeout, s.Ping, notify)
	}()
	err = s.Run(ctx)
	stop()
	<-done
	return err
}

// reportState sends the notifications of a server that runs until ctx is canceled. With a
// timeout, it also resets systemd's watchdog for as long as ping returns.
func reportState(ctx context.Context, timeout time.Duration, ping func(context.Context) error, notify func(string)) {
	notify(daemon.SdNotifyReady)
	for timeout > 0 && ping(ctx) == nil {
		notify(daemon.SdNotifyWatchdog)
		select {
		case <-ctx.Done():
			timeout = 0
		case <-time.After(timeout / 4):
		}
	}
	<-ctx.Done()
	notify(daemon.SdNotifyStopping)
}
