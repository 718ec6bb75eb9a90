package rig

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
)

// AuthServer is a server with a policy and tokens.
type AuthServer struct {
	*Server
	Policy string
	Tokens map[string]string // by name
}

func StartWithPolicy(t *testing.T, policy string, names ...string) *AuthServer {
	t.Helper()
	dir := t.TempDir()
	g := &AuthServer{Policy: filepath.Join(dir, "policy.yaml"), Tokens: make(map[string]string)}
	var lines strings.Builder
	for _, name := range names {
		text, entry := auth.NewToken(name, time.Time{})
		g.Tokens[name] = text
		fmt.Fprintln(&lines, entry)
	}
	file := filepath.Join(dir, "tokens")
	if err := os.WriteFile(file, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	g.WritePolicy(t, policy)
	g.Server = Start(t, WithHistory, func(cfg *server.Config) {
		cfg.InMemory, cfg.DataDir = false, filepath.Join(dir, "data")
		cfg.Policy, cfg.Tokens, cfg.AuditLog = g.Policy, file, filepath.Join(dir, "audit")
		cfg.HTTPAddress, cfg.Pprof = "127.0.0.1:0", true
	})
	g.AwaitNewestLevel() // at lower levels, leases have no principal
	return g
}

// StopAndReadAudit stops the server and returns its audit log.
func (g *AuthServer) StopAndReadAudit(t *testing.T) string {
	t.Helper()
	g.Stop()
	text, err := os.ReadFile(filepath.Join(filepath.Dir(g.Policy), "audit"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (g *AuthServer) WritePolicy(t *testing.T, policy string) {
	t.Helper()
	if err := os.WriteFile(g.Policy, []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
}

// As returns a context that authenticates as principal, which is token:NAME or anonymous.
func (g *AuthServer) As(t *testing.T, principal string) context.Context {
	ctx := Soon(t)
	if name, ok := strings.CutPrefix(principal, "token:"); ok {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+g.Tokens[name])
	}
	return ctx
}

const TwoRoles = `
roles:
  a: {rules: [{prefix: "a/", allow: [acquire, read, watch]}, {prefix: "b/", allow: [acquire]}]}
  b: {rules: [{prefix: "b/", allow: [acquire, read, watch]}, {prefix: "a/", allow: [acquire]}]}
bindings:
  - {role: a, principals: ["token:ann"]}
  - {role: b, principals: ["token:bob"]}
  - {role: operator, principals: ["token:op"]}
`
