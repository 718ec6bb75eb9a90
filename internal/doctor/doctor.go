// Package doctor diagnoses a cluster from the machine where it runs.
//
// Examine probes the endpoints, then the members that they report, all concurrently,
// and records one Server per client port and one Peer per peer port. Report.judge turns
// these into Findings, each of which says what is wrong and what to do. The examination
// ends within Config.Within even if a server hangs.
package doctor

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// Config says what to examine, and by what right.
type Config struct {
	Endpoints []string
	// Client returns a client of one server, for whoever asks.
	Client func(address string, opts ...client.Option) (*client.Client, error)
	// TLS are the files for connections with TLS; nil for connections without.
	TLS *client.TLSFiles
	// Within bounds the examination.
	Within time.Duration
	// Dial replaces the network in tests; default: package net's.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Report is what was found.
type Report struct {
	Leader    string          `json:"leader"` // "" for none that most members name
	ClusterID string          `json:"clusterId"`
	Findings  []Finding       `json:"findings"`
	Members   []client.Member `json:"members"` // as the member sees them that knows most
	Servers   []*Server       `json:"servers"`
	Peers     []*Peer         `json:"peers"`
}

// Server is what an address of the port for clients is like.
type Server struct {
	Address  string   `json:"address"`
	Endpoint bool     `json:"endpoint"` // given, and not only told by a member
	Hosts    []string `json:"hosts"`    // what its name resolves to; none for an IP address
	Proxy    string   `json:"proxy"`    // which gRPC's own clients would use to get there, by the environment
	Trouble  Trouble  `json:"trouble"`  // why it does not answer; "" if it does
	Why      string   `json:"why"`      // the same, as the network says it
	Shown    *Shown   `json:"shown,omitempty"`

	Nodes  []string       `json:"nodes"` // that have answered there, on several connections
	Status *client.Status `json:"status,omitempty"`
	Health *client.Health `json:"health,omitempty"`
	Unseen Trouble        `json:"unseen"` // why there is no Health
	Took   string         `json:"took"`   // to answer one call
	// Ahead is by how much the server's clock is ahead of this one at least; below 0
	// it is behind. "" where that is not known.
	Ahead string `json:"ahead"`
	ahead time.Duration
}

// node is who answers; "" for nobody.
func (s *Server) node() string {
	if s.Status == nil {
		return ""
	}
	return s.Status.NodeID
}

// hangs reports whether it says that its disk cannot be written.
func (s *Server) hangs() bool { return s.Health != nil && s.Health.DiskTrouble != "" }

// gone reports whether it says that its data directory is not where it was.
func (s *Server) gone() bool {
	return s.hangs() && strings.Contains(s.Health.DiskTrouble, "was removed, moved or replaced")
}

// Peer is what a member's port for other members is like.
type Peer struct {
	Node    string   `json:"node"`
	Address string   `json:"address"`
	Hosts   []string `json:"hosts"`
	Trouble Trouble  `json:"trouble"`
	Why     string   `json:"why"`
	Shown   *Shown   `json:"shown,omitempty"` // nil without TLS
}

// Shown is a certificate that a server has shown.
type Shown struct {
	Names  []string  `json:"names"`
	Issuer string    `json:"issuer"`
	From   time.Time `json:"from"`
	Ends   time.Time `json:"ends"`
}

// Trouble is a reason for having no answer.
type Trouble string

// The troubles.
const (
	Unresolved   Trouble = "unresolved"    // the name has no address
	Unreachable  Trouble = "unreachable"   // no connection
	Silent       Trouble = "silent"        // a connection, and not a word
	NotHTTP2     Trouble = "not HTTP/2"    // closed or answered in another protocol
	HTTP1        Trouble = "HTTP/1.1"      // a web server, or a proxy
	WantsTLS     Trouble = "wants TLS"     // and was called without
	WithoutTLS   Trouble = "without TLS"   // and was called with it
	Untrusted    Trouble = "untrusted"     // another authority has signed its certificate
	Misnamed     Trouble = "misnamed"      // its certificate is not for the name in use
	OutOfDate    Trouble = "out of date"   // its certificate has ended, or has not begun
	Unknown      Trouble = "unknown"       // it does not accept who asks
	Denied       Trouble = "denied"        // who asks may not see this
	OlderVersion Trouble = "older version" // it does not know the question
	Failed       Trouble = "failed"        // another error
)

// Examine asks all servers and members. It fails only where Config is wrong.
func Examine(ctx context.Context, cfg Config) (*Report, error) {
	material := &tlsfiles.Material{}
	if cfg.TLS != nil {
		var err error
		if material, err = (tlsfiles.Files{Cert: cfg.TLS.Cert, Key: cfg.TLS.Key, CA: cfg.TLS.CA}).Read(); err != nil {
			return nil, err
		}
	}
	if cfg.Dial == nil {
		cfg.Dial = (&net.Dialer{}).DialContext
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Within)
	defer cancel()
	x := &examiner{cfg: cfg, tls: material}
	r := &Report{Members: []client.Member{}}
	// A member that knows no leader needs a second to say so.
	atOnce := max(cfg.Within/4, min(cfg.Within/2, 2*time.Second))
	r.Servers, _ = x.probe(ctx, atOnce, cfg.Endpoints, nil)
	for _, s := range r.Servers {
		s.Endpoint = true
	}
	r.meet()
	// The members that no endpoint is, and all ports between members.
	var others []string
	for _, m := range r.Members {
		known := slices.ContainsFunc(r.Servers, func(s *Server) bool { return s.Address == m.ClientAddress })
		if m.ClientAddress != "" && m.PeerAddress != "" && !known && !slices.Contains(others, m.ClientAddress) {
			others = append(others, m.ClientAddress)
		}
	}
	peered := slices.DeleteFunc(slices.Clone(r.Members), func(m client.Member) bool { return m.PeerAddress == "" })
	servers, peers := x.probe(ctx, atOnce, others, peered)
	r.Servers, r.Peers = append(r.Servers, servers...), peers
	r.meet()
	x.again(ctx, r)
	r.meet()
	r.judge(time.Now())
	return r, nil
}

// probe examines client addresses and the members' peer ports concurrently.
func (x *examiner) probe(ctx context.Context, timeout time.Duration, addresses []string, members []client.Member) ([]*Server, []*Peer) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	servers, peers := make([]*Server, len(addresses)), make([]*Peer, len(members))
	var group sync.WaitGroup
	for i, address := range addresses {
		group.Go(func() { servers[i] = x.server(ctx, address) })
	}
	for i, m := range members {
		group.Go(func() { peers[i] = x.peer(ctx, m.ID, m.PeerAddress) })
	}
	group.Wait()
	return servers, peers
}

// meet takes the members from the server that knows most.
func (r *Report) meet() {
	var best *client.Status
	for _, s := range r.Servers {
		if s.Status != nil && (best == nil || s.Status.NewerThan(*best)) {
			best = s.Status
		}
	}
	if best == nil {
		return
	}
	r.Leader, r.ClusterID, r.Members = best.Leader, best.ClusterID, slices.Clone(best.Members)
	// Of a member that does not answer them, the others do not know where clients
	// reach it: it may answer here, or be the one endpoint on its host that nobody is.
	lost := func(m client.Member) bool { return m.ClientAddress == "" }
	for i, m := range r.Members {
		if !lost(m) {
			continue
		}
		host, its := hostOf(m.PeerAddress), []*Server(nil)
		for _, s := range r.Servers {
			nobody := s.Status == nil && hostOf(s.Address) == host && !slices.ContainsFunc(r.Members, func(m client.Member) bool {
				return m.ClientAddress == s.Address || m.PeerAddress == s.Address || m.ID != r.Members[i].ID && lost(m) && hostOf(m.PeerAddress) == host
			})
			if s.node() == m.ID || nobody {
				its = append(its, s)
			}
		}
		if len(its) == 1 {
			r.Members[i].ClientAddress = its[0].Address
		}
	}
}

// byNode returns one server for each member that has answered; of several
// addresses, one with Health.
func (r *Report) byNode() map[string]*Server {
	all := make(map[string]*Server)
	for _, s := range r.Servers {
		if before := all[s.node()]; s.Status != nil && (before == nil || before.Health == nil) {
			all[s.node()] = s
		}
	}
	return all
}

// again asks a second time where answers of different moments cannot be compared:
// for digests after the same entry, and for the leader during an election.
func (x *examiner) again(ctx context.Context, r *Report) {
	servers := r.byNode()
	least, leaders := uint64(0), make(map[string]bool)
	for _, s := range servers {
		leaders[s.Status.Leader] = true
		if h := s.Health; h != nil && h.Digest != "" && (least == 0 || h.DigestIndex < least) {
			least = h.DigestIndex
		}
	}
	var group sync.WaitGroup
	for _, s := range servers {
		digest := s.Health != nil && s.Health.Digest != "" && s.Health.DigestIndex != least
		if !digest && len(leaders) < 2 {
			continue
		}
		group.Go(func() {
			c, err := x.cfg.Client(s.Address)
			if err != nil {
				return
			}
			defer c.Close()
			if digest {
				h, err := c.Admin().Health(ctx, least)
				if s.Health.Digest = ""; err == nil {
					s.Health.Digest, s.Health.DigestIndex, s.Health.DigestBegun = h.Digest, h.DigestIndex, h.DigestBegun
				}
			}
			if len(leaders) > 1 {
				if again, err := c.Admin().Status(ctx); err == nil {
					s.Status = &again
				}
			}
		})
	}
	group.Wait()
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}
