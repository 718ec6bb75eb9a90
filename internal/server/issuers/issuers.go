// Package issuers authenticates callers by JWTs from the issuers that an operator has listed.
//
//	token -> Set.Verify -> cache -> parse and check -> keySource <- JWKS file, or discovery
//
// Verify never waits for the network: Set.Run fetches keys in the background, and only from
// addresses that the issuers file or an issuer's discovery document names.
//
// The package does not defend against a stolen token, which works until it expires, or against an
// issuer, which can sign for any subject under its own name.
package issuers

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
)

// Config configures a Set.
type Config struct {
	File   string
	Clock  clockwork.Clock
	Logger *zap.Logger
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	// Rejected is called for each rejected token. issuer is "" if the token names no known one.
	Rejected func(issuer, check string)
}

// Set holds the issuers of one file. It is safe for concurrent use, except that calls of Reload
// must not overlap.
type Set struct {
	cfg      Config
	current  atomic.Pointer[trusted]
	reloaded chan struct{} // buffer of one
}

// trusted is the result of one load of the file. Its cache is discarded with it, so a removed
// issuer leaves no token behind.
type trusted struct {
	issuers []*issuer
	cache   cache
}

type issuer struct {
	name, audience string
	source         *keySource
}

// New returns a Set that has no issuers until Reload succeeds.
func New(cfg Config) *Set {
	s := &Set{cfg: cfg, reloaded: make(chan struct{}, 1)}
	s.current.Store(&trusted{})
	return s
}

// Reload reads the issuers file and the files that it names, without using the network. If it
// fails, nothing changes.
func (s *Set) Reload() error {
	entries, err := readEntries(s.cfg.File)
	if err != nil {
		return err
	}
	previous, next := s.current.Load(), &trusted{}
	for _, e := range entries {
		source, err := newKeySource(e.origin)
		if err != nil {
			return e.fileError(s.cfg.File, err)
		}
		old := previous.find(e.url)
		isSameOrigin := old != nil && old.source.origin == e.origin
		if err := source.keys.Load().errIfEmpty(); err != nil && !isSameOrigin { // a file that is in use may withdraw its keys
			return e.fileError(s.cfg.File, fmt.Errorf("%s: %w", e.keysFile, err))
		}
		if isSameOrigin && e.discovers() {
			source = old.source // keep the fetched keys, because the issuer may be down
		}
		next.issuers = append(next.issuers, &issuer{name: e.name, audience: e.audience, source: source})
	}
	s.current.Store(next)
	signal(s.reloaded)
	for _, i := range next.issuers {
		if !i.source.discovers() {
			i.source.keys.Load().logChanges(s.cfg.Logger, i.source.url, previous.keysOf(i.source.url))
		}
	}
	return nil
}

// keysOf returns the keys of the issuer with the given iss claim, or nil.
func (t *trusted) keysOf(url string) *keySet {
	if i := t.find(url); i != nil {
		return i.source.keys.Load()
	}
	return nil
}

// find returns the issuer with the given iss claim, or nil.
func (t *trusted) find(url string) *issuer {
	i := slices.IndexFunc(t.issuers, func(i *issuer) bool { return i.source.url == url })
	if i < 0 {
		return nil
	}
	return t.issuers[i]
}

// Run keeps the keys of the issuers that use discovery up to date, until ctx is canceled.
func (s *Set) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	running := make(map[*keySource]context.CancelFunc)
	for {
		current := s.current.Load()
		for source, stop := range running {
			if i := current.find(source.url); i == nil || i.source != source {
				stop()
				delete(running, source)
			}
		}
		for _, i := range current.issuers {
			if i.source.discovers() && running[i.source] == nil {
				ctx, stop := context.WithCancel(ctx)
				running[i.source] = stop
				group.Go(func() { i.source.follow(ctx, &s.cfg) })
			}
		}
		select {
		case <-s.reloaded:
		case <-ctx.Done():
			return
		}
	}
}

// Status describes an issuer.
type Status struct {
	Name, URL, Audience string
	Keys                int
	Trouble             string // why the last fetch failed or found no keys; "" otherwise
}

// Status returns the issuers in file order. A nil *Set has none.
func (s *Set) Status() (list []Status) {
	if s == nil {
		return nil
	}
	for _, i := range s.current.Load().issuers {
		list = append(list, Status{Name: i.name, URL: i.source.url, Audience: i.audience, Keys: i.source.keys.Load().len(), Trouble: i.source.trouble()})
	}
	return list
}

// signal wakes the receiver of a channel with a buffer of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
