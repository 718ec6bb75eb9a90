package client

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// setVariables makes the NAME=VALUE pairs, without their prefix, the test's only DISTLOCK_ variables.
func setVariables(t *testing.T, pairs ...string) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "DISTLOCK_") {
			t.Setenv(name, "") // restores it after the test
			os.Unsetenv(name)
		}
	}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv("DISTLOCK_"+name, value)
	}
}

func TestTokenInPlaceOfACertificateIsNotShown(t *testing.T) {
	setVariables(t, "TLS_CA=dlk_0123456789abcdefgh")
	if _, err := NewFromEnv(); !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "dlk_") {
		t.Errorf("NewFromEnv = %v, want ErrInvalid without the token", err)
	}
}

func TestNewFromEnv(t *testing.T) {
	open := func(opts ...Option) *connections {
		c, err := NewFromEnv(opts...)
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		return &c.conns
	}
	setVariables(t, "TLS=", "TIMEOUT=", "TOKEN_FILE=")
	if cs := open(); !slices.Equal(targets(cs), []string{DefaultEndpoint}) || cs.tlsFiles != nil || cs.token != nil {
		t.Errorf("endpoints, TLS, token = %v, %v, %v, want the defaults", targets(cs), cs.tlsFiles, cs.token)
	}

	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	setVariables(t, "ENDPOINTS=a.invalid:1, b.invalid:2", "CONTEXT=prod", "TLS=1", "TIMEOUT=2.5", "TOKEN_FILE="+token)
	cs := open()
	if !slices.Equal(targets(cs), []string{"a.invalid:1", "b.invalid:2"}) || cs.callTimeout != 2500*time.Millisecond {
		t.Errorf("endpoints, timeout = %v, %v, want those of the variables", targets(cs), cs.callTimeout)
	}
	if cs.tlsFiles == nil || cs.token.latest() != "Bearer secret" {
		t.Errorf("TLS, token = %v, %q, want those of the variables", cs.tlsFiles, cs.token.latest())
	}

	setVariables(t, "TLS_CA=missing", "TIMEOUT=1m", "TOKEN_FILE=missing")
	if cs := open(WithTLS(&tls.Config{}), WithTokenFile(token), WithCallTimeout(time.Second)); cs.callTimeout != time.Second {
		t.Errorf("timeout = %v, want the option's 1s", cs.callTimeout)
	}
}

func TestNewFromEnvRejectsMistakes(t *testing.T) {
	for pair, want := range map[string]string{
		"ENDPOINTS=":             "DISTLOCK_ENDPOINTS",
		"ENDPOINTS=a.invalid:1,": "DISTLOCK_ENDPOINTS",
		"CONTEXT=prod":           "set DISTLOCK_ENDPOINTS",
		"TLS=yes":                "DISTLOCK_TLS",
		"TLS_KEY=a.key":          "DISTLOCK_TLS_CERT",
		"TLS_CA=missing.crt":     "missing.crt",
		"TIMEOUT=0":              "DISTLOCK_TIMEOUT",
		"TIMEOUT=soon":           "DISTLOCK_TIMEOUT",
	} {
		setVariables(t, pair)
		if _, err := NewFromEnv(); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("NewFromEnv with %s = %v, want ErrInvalid that mentions %s", pair, err, want)
		}
	}
}

func TestDefaultEndpointIsRefusedIfVariableNamesAnother(t *testing.T) {
	for _, test := range []struct {
		variable  string
		endpoints []string
		isRefused bool
	}{
		{"a.invalid:50051", nil, true},
		{"localhost:50052", []string{}, true},
		{"127.0.0.2:50051", nil, true},
		{"a.invalid", nil, true},
		{"a.invalid:50051", []string{DefaultEndpoint}, false},
		{"a.invalid:50051, 127.0.0.1:50051", nil, false},
		{"LOCALHOST:50051", nil, false},
		{"[0:0::1]:50051", nil, false},
		{"", nil, false},
	} {
		setVariables(t, "ENDPOINTS="+test.variable)
		c, err := New(test.endpoints) // does not connect
		if err == nil {
			c.Close()
		}
		isRefused := errors.Is(err, ErrInvalid) && strings.Contains(err.Error(), "NewFromEnv")
		if isRefused != test.isRefused || isRefused != (err != nil) {
			t.Errorf("New(%v) with %q = %v, want a refusal that names NewFromEnv: %v", test.endpoints, test.variable, err, test.isRefused)
		}
	}
}

func targets(cs *connections) []string {
	return mapSlice(cs.endpoints, func(e *endpoint) string { return e.target })
}
