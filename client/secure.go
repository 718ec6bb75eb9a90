package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/internal/tlsfiles"
	"github.com/distlock/distlock/internal/userfile"
)

// TLSFiles names the PEM files to use for TLS. The client rereads them for each connection,
// so they can be replaced while it runs. If they are unreadable or invalid at that point, it
// logs a warning and uses their previous contents.
type TLSFiles struct {
	CA   string // CA certificates that verify the servers; "" for the system roots
	Cert string // the client's certificate; "" for none
	Key  string // the certificate's private key; must not be readable by other users
}

// WithTLSFiles makes the client connect over TLS using the given files. New fails if it
// cannot read them.
func WithTLSFiles(f TLSFiles) Option { return func(c *Client) { c.conns.tlsFiles = &f } }

func (f *TLSFiles) config() (*tls.Config, error) {
	m, err := tlsfiles.Files{Cert: f.Cert, Key: f.Key, CA: f.CA}.Read()
	if err != nil {
		return nil, err
	}
	return m.ClientConfig(), nil
}

// transportCredentials returns the credentials for new connections.
func (cs *connections) transportCredentials() credentials.TransportCredentials {
	switch {
	case cs.tlsFiles != nil:
		return reloadingTLS{credentials.NewTLS(nil), cs}
	case cs.tls != nil:
		return credentials.NewTLS(cs.tls)
	}
	return plaintext{insecure.NewCredentials()}
}

// loadCredentials reads the files for the first time.
func (cs *connections) loadCredentials() error {
	invalidFile := func(field string, err error) error {
		if path, ok := errors.AsType[*fs.PathError](err); ok {
			err = fmt.Errorf("%s: %w", path.Path, path.Err)
		}
		return invalid(field, userfile.RedactTokens(err.Error()))
	}
	if cs.tlsFiles != nil {
		if (cs.tlsFiles.Cert == "") != (cs.tlsFiles.Key == "") {
			return invalidFile("tls_cert", errors.New("a TLS certificate and its key must be set together"))
		}
		cfg, err := cs.tlsFiles.config()
		if err != nil {
			return invalidFile("tls", err)
		}
		cs.lastTLS.Store(cfg)
	}
	switch {
	case cs.tokenErr != nil:
		return cs.tokenErr
	case cs.token == nil:
	case cs.token.source != nil:
		return cs.fetchToken()
	case cs.token.isFixed:
		if !userfile.IsOneToken(strings.TrimPrefix(cs.token.value, bearerPrefix)) {
			return invalid("bearer_token", "the bearer token "+notOneToken)
		}
	default:
		if _, err := cs.token.read(); err != nil {
			return invalidFile("token_file", err)
		}
	}
	return nil
}

// reloadingTLS is TLS that rereads its files for each connection.
type reloadingTLS struct {
	credentials.TransportCredentials
	cs *connections
}

// ClientHandshake implements credentials.TransportCredentials.
func (f reloadingTLS) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	cfg, err := f.cs.tlsFiles.config()
	if err == nil {
		f.cs.lastTLS.Store(cfg)
	} else {
		f.cs.logLater(zap.WarnLevel, "failed to reload the TLS files; connecting with their previous contents", zap.Error(err))
		cfg = f.cs.lastTLS.Load()
	}
	return credentials.NewTLS(cfg).ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (f reloadingTLS) Clone() credentials.TransportCredentials { return f }

// plaintext disables TLS. It records whether each connection stays on this machine.
type plaintext struct {
	credentials.TransportCredentials
}

type plaintextInfo struct {
	credentials.CommonAuthInfo
	local bool // the server is on this machine
}

// AuthType implements credentials.AuthInfo.
func (plaintextInfo) AuthType() string { return "plaintext" }

// ClientHandshake implements credentials.TransportCredentials.
func (p plaintext) ClientHandshake(_ context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return raw, plaintextInfo{credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}, isLocalAddr(raw.RemoteAddr())}, nil
}

// Clone implements credentials.TransportCredentials.
func (p plaintext) Clone() credentials.TransportCredentials { return p }

func isLocalAddr(a net.Addr) bool {
	switch a := a.(type) {
	case *net.TCPAddr:
		return a.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}
