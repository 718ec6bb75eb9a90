package server

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/bound"
	"github.com/distlock/distlock/internal/console"
	"github.com/distlock/distlock/internal/gateway"
	"github.com/distlock/distlock/internal/metrics"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/transport"
)

// web is a port that serves HTTP. There are up to two: one for everything, and
// one for metrics and health alone.
type web struct {
	net.Listener // nil for none
	visits       *bound.Visits
	port         *gateway.Port
	serving      sync.WaitGroup
}

func (w *web) address() net.Addr {
	if w.Listener == nil {
		return nil
	}
	return w.Addr()
}

// listenWeb opens the ports for HTTP.
func (s *Server) listenWeb() (err error) {
	if s.cfg.MetricsAddress != "" {
		l, err := s.listenOn(s.cfg.MetricsAddress)
		if err != nil {
			return fmt.Errorf("metrics: %w", err)
		}
		s.scraped.Listener, _ = bound.ListenFairly(l, s.files.metrics, nil)
	}
	if s.cfg.HTTPAddress != "" {
		l, err := s.listenOn(s.cfg.HTTPAddress)
		switch {
		case err == nil:
			s.http.Listener, s.http.visits = bound.ListenFairly(l, s.files.http, nil)
		case s.cfg.HTTPOptional:
			s.noHTTP = err
		default:
			return fmt.Errorf("HTTP: %w", err)
		}
	}
	if s.http.Listener != nil || s.scraped.Listener != nil {
		s.metrics = metrics.New(metrics.Config{
			Version: s.cfg.Version, Status: s.status, Causes: causes(), Reasons: []string{transport.ReasonSlowReader, transport.ReasonSilentCalls},
		})
	}
	return nil
}

// startWeb serves by HTTP until stopWeb.
func (s *Server) startWeb() {
	for _, w := range []*web{&s.http, &s.scraped} {
		if w.Listener == nil {
			continue
		}
		w.port = gateway.NewPort(s.pages(w == &s.http), s.transport.Dial, s.secure.clients.source(), s.transport.HandshakeFailed, s.metrics.Refused, log.New(httpErrorLog{s.cfg.Logger}, "", 0))
		w.serving.Go(func() { w.port.Serve(w.Listener) })
	}
}

// stopWeb lets the answers go out that there are until ctx ends, and cuts everything
// else. It comes last: whoever asks a server that stops hears that it does.
func (s *Server) stopWeb(ctx context.Context) {
	var group sync.WaitGroup
	for _, w := range []*web{&s.http, &s.scraped} {
		if w.port != nil {
			group.Go(func() { w.port.Stop(ctx); w.serving.Wait() })
		}
	}
	group.Wait()
}

// pages are what a port serves. Health may be asked for by any name of this machine,
// and so may metrics where there is nothing else: whoever opens a port for them names
// the server as Prometheus finds it.
func (s *Server) pages(api bool) http.Handler {
	hosts := append([]string{hostOf(s.cfg.HTTPAddress), hostOf(s.cfg.AdvertiseAddress)}, s.cfg.HTTPHost...)
	pages := http.NewServeMux()
	pages.HandleFunc("/livez", gateway.Page(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "alive") }))
	pages.HandleFunc("/readyz", gateway.Page(func(w http.ResponseWriter, r *http.Request) {
		if err := s.ready(r.Context()); err != nil {
			http.Error(w, "not ready: "+err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	}))
	shown := s.metrics.Handler(s.cfg.Pprof)
	scraped := http.Handler(gateway.Page(s.authorized(false, shown).ServeHTTP))
	if api {
		scraped = gateway.Own(hosts, scraped)
	}
	pages.Handle("/metrics", scraped)
	if s.cfg.Pprof {
		pages.Handle("/debug/pprof/", gateway.Own(hosts, s.authorized(true, shown)))
	}
	if api {
		pages.Handle("/", gateway.Own(hosts, gateway.New(s.cfg.MaxMessageBytes, s.cfg.Clock, s.errIfDraining)))
		shown := gateway.Page(console.New().ServeHTTP)
		pages.Handle("/{$}", gateway.Linked(hosts, shown))
		pages.Handle(console.Path, gateway.Own(hosts, shown))
	}
	return pages
}

// errIfDraining returns the error for HTTP calls once the server is stopping.
func (s *Server) errIfDraining() error {
	if s.draining.Load() {
		return transport.Status(lease.ErrStopping)
	}
	return nil
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func (s *Server) authorized(admin bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.transport.Admits(r, admin); err != nil {
			gateway.Fail(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// httpErrorLog receives net/http's log. A panic is an error; everything else is a client's fault.
type httpErrorLog struct{ *zap.Logger }

// Write implements io.Writer.
func (c httpErrorLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if strings.Contains(text, "panic") {
		c.Error("a request by HTTP panicked", zap.String("stack", text))
	} else {
		c.Debug(text)
	}
	return len(line), nil
}
