package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestInvalidConfigs checks that each one is rejected with a one-line error that names its fields.
func TestInvalidConfigs(t *testing.T) {
	for field, change := range map[string]func(*Config){
		"Port":                               func(c *Config) { c.Port = 1 << 16 },
		"Address":                            func(c *Config) { c.Address = "localhost:1" },
		"MaxConnections":                     func(c *Config) { c.MaxConnections = -1 },
		"MaxMessageBytes":                    func(c *Config) { c.MaxMessageBytes = 1 << 30 },
		"MinTTL":                             func(c *Config) { c.Bounds.MinTTL = 48 * time.Hour },
		"MaxWorkers":                         func(c *Config) { c.MaxWorkers = -1 },
		"MaxLocks":                           func(c *Config) { c.Bounds.MaxLocks = -1 },
		"DrainTimeout":                       func(c *Config) { c.DrainTimeout = -1 },
		"MetricsAddress":                     func(c *Config) { c.Pprof = true },
		"PeerAddress":                        func(c *Config) { c.Join = "a:1" },
		"PeerListen":                         func(c *Config) { c.PeerListen = "1" },
		"HTTPAddress":                        func(c *Config) { c.HTTPAddress = "localhost:99999" },
		"MetricsAddress must":                func(c *Config) { c.MetricsAddress = "none" },
		"PeerListen must":                    func(c *Config) { c.PeerAddress, c.PeerListen = "a:1", "127.0.0.1:99999" },
		"PeerAddress must":                   func(c *Config) { c.PeerAddress = "127.0.0.1:0" },
		"AdvertiseAddress":                   func(c *Config) { c.AdvertiseAddress = "foo:99999" },
		"HTTPHost":                           func(c *Config) { c.HTTPHost = []string{"x:80"} },
		"Port and HTTPAddress use":           func(c *Config) { c.Port, c.HTTPAddress = 7, "localhost:7" },
		"HTTPAddress and MetricsAddress use": func(c *Config) { c.HTTPAddress, c.MetricsAddress = "127.0.0.1:7", "0.0.0.0:7" },
		"Port and MetricsAddress use":        func(c *Config) { c.Address, c.Port, c.MetricsAddress = "127.0.0.1", 7, "localhost:7" },
		"MetricsAddress and PeerAddress use": func(c *Config) { c.MetricsAddress, c.PeerAddress = "127.0.0.1:7", "127.0.0.1:7" },
		"NodeID":                             func(c *Config) { c.PeerAddress, c.Join = "a:1", "b:1" },
		"Join": func(c *Config) {
			c.NodeID, c.PeerAddress, c.Join, c.InitialCluster = "n1", "a:1", "b:1", map[string]string{"n1": "a:1"}
		},
		"InitialCluster": func(c *Config) {
			c.NodeID, c.PeerAddress, c.InitialCluster = "n1", "a:1", map[string]string{"n1": "b:1"}
		},
		"InMemory":        func(c *Config) { c.PeerAddress, c.InMemory = "a:1", true },
		"ElectionTimeout": func(c *Config) { c.ElectionTimeout = time.Millisecond },
	} {
		var c Config
		change(&c)
		err := errors.Join(c.normalize()[:1]...)
		var fieldErr *FieldError
		if !errors.As(err, &fieldErr) || !strings.Contains(err.Error(), field) || strings.ContainsAny(err.Error(), "{}\n") {
			t.Errorf("%s: %v", field, err)
			continue
		}
		field, _, _ = strings.Cut(field, " ")
		if text := fieldErr.Named(func(field string) string { return "<" + field + ">" }); !strings.Contains(text, "<"+field+">") {
			t.Errorf("%s: %s", field, text)
		}
	}
	for _, c := range []Config{
		{}, {Address: "127.0.0.1", Port: 7, HTTPAddress: "127.0.0.2:7"}, {Port: 7, HTTPAddress: "localhost:7", HTTPOptional: true},
		{HTTPAddress: "localhost:0", MetricsAddress: ":0", HTTPHost: []string{"a.example.com", "::1"}, AdvertiseAddress: "a:http"},
	} {
		if errs := c.normalize(); errs != nil {
			t.Error(c, errs)
		}
	}
}

// TestRemotePeersRequireCertificates checks that the error names the field with the remote address.
func TestRemotePeersRequireCertificates(t *testing.T) {
	for field, c := range map[string]Config{
		"PeerAddress 10.1.2.3:1":    {NodeID: "n1", PeerAddress: "10.1.2.3:1", InitialCluster: map[string]string{"n1": "10.1.2.3:1"}},
		"PeerListen 0.0.0.0:1":      {NodeID: "n1", PeerAddress: "127.0.0.1:1", PeerListen: "0.0.0.0:1"},
		"InitialCluster 10.1.2.3:1": {NodeID: "n1", PeerAddress: "127.0.0.1:1", InitialCluster: map[string]string{"n1": "127.0.0.1:1", "n2": "10.1.2.3:1"}},
	} {
		if err := errors.Join(c.normalize()...); err == nil || !strings.Contains(err.Error(), "other machines can reach "+field) {
			t.Errorf("%s: %v", field, err)
		}
	}
}

// TestCheckChangesNothing checks that Check finds the errors that New would, and creates no files.
func TestCheckChangesNothing(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{DataDir: filepath.Join(dir, "data"), AuditLog: filepath.Join(dir, "audit"), NodeID: "n1"}
	if errs := Check(cfg); errs != nil {
		t.Error(errs)
	}
	if errs := Check(Config{InMemory: true, AuditLog: dir}); len(errs) != 1 || !strings.Contains(errs[0].Error(), "audit: open "+dir) {
		t.Errorf("a directory as the audit: %v", errs)
	}
	cfg.Policy, cfg.Tokens, cfg.AuditLog, cfg.NodeID = filepath.Join(dir, "policy"), filepath.Join(dir, "tokens"), filepath.Join(dir, "no", "audit"), "a=b"
	if errs := Check(cfg); len(errs) != 4 {
		t.Errorf("want four errors: %v", errs)
	}
	if made, err := os.ReadDir(dir); err != nil || len(made) > 0 {
		t.Error(made, err)
	}
}
