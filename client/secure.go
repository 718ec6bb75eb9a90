package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/internal/tlsfiles"
	"github.com/distlock/distlock/internal/userfile"
)

// TLSFiles names files in PEM. They are read again for each connection, so that
// they can be replaced while the client runs. While they cannot be used, it goes on with
// what they had, and logs a warning.
type TLSFiles struct {
	CA   string // the authorities of servers; "" for the system's
	Cert string // the client's certificate; "" for none
	Key  string // its key, which others must not be able to read
}

// WithTLSFiles makes the client use TLS, with what the files say. New fails when
// it cannot read them.
func WithTLSFiles(f TLSFiles) Option { return func(c *Client) { c.conns.tlsFiles = &f } }

// WithTokenFile makes the client show the token in a file, which others must not
// be able to read. The file is read again when it has changed. The client sends
// the token only over TLS, and to servers on this machine. New fails when it
// cannot read the file.
func WithTokenFile(file string) Option {
	return func(c *Client) { c.conns.token = &tokenFile{file: file} }
}

func (f *TLSFiles) config() (*tls.Config, error) {
	m, err := tlsfiles.Files{Cert: f.Cert, Key: f.Key, CA: f.CA}.Read()
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{RootCAs: m.Roots, MinVersion: tls.VersionTLS12}
	if m.Pair != nil {
		// It is shown also to a server that names other authorities, which then says
		// what is wrong: without a certificate this client would be anonymous.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return m.Pair, nil }
	}
	return cfg, nil
}

// transportCredentials are how the client's connections begin.
func (cs *connections) transportCredentials() credentials.TransportCredentials {
	switch {
	case cs.tlsFiles != nil:
		return fromFiles{credentials.NewTLS(nil), cs}
	case cs.tls != nil:
		return credentials.NewTLS(cs.tls)
	}
	return plaintext{insecure.NewCredentials()}
}

// loadCredentials reads the files for the first time.
func (cs *connections) loadCredentials() error {
	wrong := func(field string, err error) error {
		if path, ok := errors.AsType[*fs.PathError](err); ok {
			err = fmt.Errorf("%s: %w", path.Path, path.Err)
		}
		return invalid(field, err.Error())
	}
	if cs.tlsFiles != nil {
		if (cs.tlsFiles.Cert == "") != (cs.tlsFiles.Key == "") {
			return wrong("tls_cert", errors.New("a certificate and its key belong together"))
		}
		cfg, err := cs.tlsFiles.config()
		if err != nil {
			return wrong("tls", err)
		}
		cs.lastTLS.Store(cfg)
	}
	if cs.token != nil {
		if _, err := cs.token.read(); err != nil {
			return wrong("token_file", err)
		}
	}
	return nil
}

// fromFiles is TLS with files that are read for each connection.
type fromFiles struct {
	credentials.TransportCredentials
	cs *connections
}

// ClientHandshake implements credentials.TransportCredentials.
func (f fromFiles) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	cfg, err := f.cs.tlsFiles.config()
	if err == nil {
		f.cs.lastTLS.Store(cfg)
	} else {
		f.cs.logger.Warn("the TLS files cannot be used: connecting with what they had", zap.Error(err))
		cfg = f.cs.lastTLS.Load()
	}
	return credentials.NewTLS(cfg).ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (f fromFiles) Clone() credentials.TransportCredentials { return f }

// plaintext is no TLS. It remembers whether a connection leaves this machine.
type plaintext struct {
	credentials.TransportCredentials
}

type plaintextInfo struct {
	credentials.CommonAuthInfo
	near bool // the server is on this machine
}

// AuthType implements credentials.AuthInfo.
func (plaintextInfo) AuthType() string { return "plaintext" }

// ClientHandshake implements credentials.TransportCredentials.
func (p plaintext) ClientHandshake(_ context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return raw, plaintextInfo{credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}, onThisMachine(raw.RemoteAddr())}, nil
}

// Clone implements credentials.TransportCredentials.
func (p plaintext) Clone() credentials.TransportCredentials { return p }

func onThisMachine(a net.Addr) bool {
	switch a := a.(type) {
	case *net.TCPAddr:
		return a.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// tokenFile shows the token in a file with each call.
type tokenFile struct {
	file string

	mu    sync.Mutex
	seen  fs.FileInfo // of the file as it was read
	value string      // of the header
}

// errPlaintextToken says that a token was not sent.
var errPlaintextToken = invalid("token_file", "a token is sent over TLS, or to a server on this machine, and this connection is neither: use TLS")

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (t *tokenFile) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	info, _ := credentials.RequestInfoFromContext(ctx)
	switch auth := info.AuthInfo.(type) {
	case credentials.TLSInfo:
	case plaintextInfo:
		if !auth.near {
			return nil, errPlaintextToken
		}
	default:
		return nil, errPlaintextToken
	}
	value, err := t.read()
	if err != nil {
		return nil, invalid("token_file", err.Error())
	}
	return map[string]string{"authorization": value}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
// GetRequestMetadata requires it, except to servers on this machine.
func (t *tokenFile) RequireTransportSecurity() bool { return false }

// latest returns the header's value as it was read last; "" for no token.
func (t *tokenFile) latest() string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.value
}

// replaced reports whether the file has another token than before.
func (t *tokenFile) replaced(before string) bool {
	if t == nil {
		return false
	}
	now, err := t.read()
	return err == nil && now != before
}

// read returns the header's value: while the file cannot be read, as when it is being
// replaced, that of the token read last.
func (t *tokenFile) read() (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.refresh(); err != nil && t.value == "" {
		return "", err
	}
	return t.value, nil
}

// refresh reads the file if it has changed. The caller must hold t.mu.
func (t *tokenFile) refresh() error {
	info, err := os.Stat(t.file)
	if err != nil {
		return err
	}
	if s := t.seen; s != nil && os.SameFile(s, info) && s.ModTime().Equal(info.ModTime()) && s.Size() == info.Size() && s.Mode() == info.Mode() {
		return nil
	}
	text, err := userfile.ReadSecret(t.file)
	if err != nil {
		return err
	}
	token := bytes.TrimSpace(userfile.Unmarked(text))
	if len(token) == 0 || bytes.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%s must have one token, and nothing else", t.file)
	}
	t.seen, t.value = info, "Bearer "+string(token)
	return nil
}
