package bench

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/distlock/distlock/internal/tlsfiles"
)

// loadTLS reads Config.TLS, if it is set.
func (b *bench) loadTLS() error {
	if b.TLS == nil {
		return nil
	}
	m, err := tlsfiles.Files{CA: b.TLS.CA, Cert: b.TLS.Cert, Key: b.TLS.Key}.Read()
	if err != nil {
		return err
	}
	b.tls = m.ClientConfig()
	return nil
}

// accessOptions returns the credentials for a raw connection to the server.
func (b *bench) accessOptions(ctx context.Context) (opts []grpc.DialOption, err error) {
	if b.tls != nil {
		opts = append(opts, grpc.WithTransportCredentials(credentials.NewTLS(b.tls)))
	}
	if b.Token == nil {
		return opts, nil
	}
	token, err := b.Token(ctx)
	if err != nil {
		return nil, err
	}
	return append(opts, grpc.WithPerRPCCredentials(bearerToken(token))), nil
}

type bearerToken string

func (t bearerToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(t)}, nil
}

// RequireTransportSecurity is false, because Run's first call fails if the token would leave this machine in plaintext.
func (bearerToken) RequireTransportSecurity() bool { return false }
