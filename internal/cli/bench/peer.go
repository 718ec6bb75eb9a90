package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"syscall"
)

// Peer is another lock service: Redis or etcd.
type Peer struct {
	Kind    string // "redis" or "etcd"
	Address string // host:port
}

func (p Peer) String() string { return p.Kind + "://" + p.Address }

// ParsePeer parses the format that String returns.
func ParsePeer(text string) (Peer, error) {
	u, err := url.Parse(text)
	if err == nil {
		p := Peer{u.Scheme, u.Host}
		if (p.Kind == "redis" || p.Kind == "etcd") && u.Hostname() != "" && u.Port() != "" && p.String() == text {
			return p, nil
		}
	}
	return Peer{}, errors.New("must be redis://HOST:PORT or etcd://HOST:PORT, without a password or a path")
}

// peer returns the contender for a peer, after a trial acquire and release.
func (b *bench) peer(ctx context.Context, p Peer) (contender, error) {
	one := *b
	one.Workers, one.Connections = 1, 1
	op, done, err := one.openPeer(ctx, p)
	if err != nil {
		return contender{}, err
	}
	defer done()
	what := "etcd"
	if p.Kind == "redis" {
		what = "Redis" + b.fsyncLabel(ctx, p.Address)
	}
	open := func(ctx context.Context) (operation, func(), error) { return b.openPeer(ctx, p) }
	return contender{what: what, peer: p.String(), open: open}, op(ctx, 0)
}

// openPeer is contender.open for a peer. All errors name the peer.
func (b *bench) openPeer(ctx context.Context, p Peer) (operation, func(), error) {
	open := b.etcd
	if p.Kind == "redis" {
		open = b.redis
	}
	op, done, err := open(ctx, p.Address)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", p, err)
	}
	return func(ctx context.Context, worker int) error {
		if err := op(ctx, worker); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		return nil
	}, done, nil
}

// dialPeer connects to a peer.
func (b *bench) dialPeer(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: b.Timeout}
	conn, err := d.DialContext(ctx, "tcp", address)
	if err != nil && ctx.Err() == nil {
		var errno syscall.Errno
		if errors.As(err, &errno) {
			err = errno
		}
		err = fmt.Errorf("cannot connect: %w; start the service or correct its address", err)
	}
	return conn, err
}
