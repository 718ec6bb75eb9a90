package exampletest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
)

// Server is a distlock server that runs until Stop is called or the test ends.
type Server struct {
	*server.Server
	Locks *client.Client // an operator's client
	Env   []string       // the client variables for an application
	Stop  func()
}

// Start starts a server on the loopback interface. The options configure Locks.
func Start(t *testing.T, cfg server.Config, opts ...client.Option) *Server {
	t.Helper()
	cfg.Address, cfg.HTTPAddress = "127.0.0.1", "127.0.0.1:0"
	srv, err := server.New(cfg)
	check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		check(t, <-done)
	})
	t.Cleanup(stop)
	locks, err := client.New([]string{srv.Addr().String()}, opts...)
	check(t, err)
	t.Cleanup(func() { locks.Close() })
	scheme := "http://"
	if cfg.TLSCert != "" {
		scheme = "https://"
	}
	env := []string{"DISTLOCK_ENDPOINTS=" + srv.Addr().String(), "DISTLOCK_URL=" + scheme + srv.HTTPAddr().String()}
	return &Server{Server: srv, Locks: locks, Env: env, Stop: stop}
}

// StartProduction starts one server with the TLS, the tokens and the policy of docs/production.md.
// It adds a rule for each prefix, as the guide does to connect an application.
func StartProduction(t *testing.T, prefixes ...string) *Server {
	t.Helper()
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	_, err := pki.Init(path("pki"), pki.Options{})
	check(t, err)
	authority, err := pki.Open(path("pki"), pki.Options{})
	check(t, err)
	_, err = authority.Server([]string{"127.0.0.1", "localhost"})
	check(t, err)

	policy := Block(t, "docs/production.md", "yaml", "# policy.yaml")
	for _, prefix := range prefixes {
		policy = strings.Replace(policy, "rules:\n", fmt.Sprintf("rules:\n      - {prefix: %q, allow: [acquire, read, watch]}\n", prefix), 1)
	}
	files := map[string]string{"policy.yaml": policy}
	for _, name := range []string{"admin", "jobs"} {
		token, entry := auth.NewToken(name, time.Time{})
		files[name+".token"] = token + "\n"
		files["tokens"] += fmt.Sprintln(entry)
	}
	for name, text := range files {
		check(t, os.WriteFile(path(name), []byte(text), 0o600))
	}

	ca := path("pki/ca.crt")
	s := Start(t, server.Config{
		DataDir: path("data"), HistoryAge: time.Hour, HistoryBytes: 16 << 20,
		TLSCert: path("pki/server.crt"), TLSKey: path("pki/server.key"), TLSClientCA: ca,
		Policy: path("policy.yaml"), Tokens: path("tokens"),
	}, client.WithTLSFiles(client.TLSFiles{CA: ca}), client.WithTokenFile(path("admin.token")))
	s.Env = append(s.Env, "DISTLOCK_TLS_CA="+ca, "DISTLOCK_TOKEN_FILE="+path("jobs.token"))
	return s
}
