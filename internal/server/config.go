package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/lease"
)

// Config configures a Server. A field's zero value means its default, see
// Defaults.
type Config struct {
	Address string // "[::]" or an IP or host name
	Port    int    // 0 takes any free port
	// Listener, when set, is used instead of Address and Port.
	Listener net.Listener

	// DataDir is the directory of the durable log; default: distlock-data, or
	// distlock-data-PORT where a server on another port has taken that.
	DataDir  string
	InMemory bool // keep nothing on disk; DataDir is not used

	// SnapshotBytes is how much is written to the log between snapshots.
	SnapshotBytes int64

	// For a member of a cluster; a server without PeerAddress is alone.
	NodeID         string            // default: the data directory's, n1 in a new one
	PeerAddress    string            // where the other members reach this node
	PeerListen     string            // where to listen for them; default PeerAddress
	InitialCluster map[string]string // peer addresses by node id, of a new cluster
	Moved          map[string]string // of members that have moved while there is no leader
	Join           string            // client address of a member of the cluster to join
	Learner        bool              // join without a vote
	// AdvertiseAddress is where clients reach this node; default: the address it
	// listens on or, if that is every address, the peer address's host.
	AdvertiseAddress string
	ElectionTimeout  time.Duration

	// Files in PEM. They are read again when they change, and by Reload.
	// TLSCert and TLSKey serve clients by TLS. TLSClientCA are the authorities of
	// clients' certificates; TLSClientAuth says whether a client has to show one:
	// "none", "optional" (what is shown is verified; the default with
	// TLSClientCA), or "require".
	TLSCert, TLSKey            string
	TLSClientCA, TLSClientAuth string
	// TLSTrustDomain are the authorities of SPIFFE trust domains, by domain. Each signs the
	// IDs of its domain alone, and those are signed by nobody else.
	TLSTrustDomain map[string]string
	// TLSMode "optional" accepts clients without TLS on the same port, "require",
	// the default, does not.
	TLSMode string
	// PeerCert, PeerKey and PeerCA are for the traffic between members: each side
	// shows a certificate, which PeerCA has signed and which names the member.
	PeerCert, PeerKey, PeerCA string
	// Policy is the file that says who may do what, Tokens that of the tokens'
	// hashes; default: everybody may do everything. AuditLog is the file of the
	// audit, "-" for standard output; default: the log.
	Policy, Tokens, AuditLog string
	// InsecurePeers lets a member run without them where others than this machine
	// reach its peer port.
	InsecurePeers bool

	// MaxWorkers bounds the requests being worked on at once; 0 for no bound.
	MaxWorkers int
	// MaxConnections bounds the connections of clients; 0 means as many as the
	// limit of open files leaves.
	MaxConnections  int
	MaxCalls        int // under way, of all clients
	MaxMessageBytes int // of one request
	Bounds          lease.Bounds
	// DrainTimeout bounds how long calls under way may take to finish when the
	// server stops.
	DrainTimeout time.Duration

	Logger  *zap.Logger     // default: none
	Clock   clockwork.Clock // default: the real one
	Version string

	// HTTPAddress is where the API is served as JSON over HTTP, with metrics and
	// health (host:port); default: nowhere. HTTPOptional lets the server do without
	// if that address is taken. HTTPHost has names by which clients may ask there,
	// beside localhost, IP addresses, and those in other fields.
	HTTPAddress  string
	HTTPOptional bool
	HTTPHost     []string
	// MetricsAddress is where metrics and health alone are served (host:port);
	// default: nowhere. With Pprof, Go's profiles are served at both addresses.
	MetricsAddress string
	Pprof          bool

	// Listen and Dial replace the network in tests; default: package net's.
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)

	// In tests, space replaces the file system's word, and wrapLog is put in front of
	// the log's files.
	space   func(dir string) (free, size uint64)
	wrapLog func(raft.LogStore) raft.LogStore
}

// Defaults returns the fields whose default is not their zero value.
func Defaults() Config {
	return Config{
		Address: "[::]", SnapshotBytes: 64 << 20, ElectionTimeout: 200 * time.Millisecond,
		MaxCalls: 100_000, MaxMessageBytes: 1 << 20, Bounds: lease.DefaultBounds(), DrainTimeout: 5 * time.Second,
		Logger: zap.NewNop(), Clock: clockwork.NewRealClock(), Listen: net.Listen, Dial: (&net.Dialer{}).DialContext, space: spaceOf,
	}
}

// FieldError says which field of a Config is wrong, and why.
type FieldError struct {
	msg string // with the names of fields in braces
}

func wrong(format string, args ...any) error { return &FieldError{fmt.Sprintf(format, args...)} }

// Error uses the field names of Config.
func (e *FieldError) Error() string { return e.Named(func(field string) string { return field }) }

var fieldName = regexp.MustCompile(`\{[A-Z]\w*\}`)

// Named returns the message with other names for the fields, such as their flags.
func (e *FieldError) Named(name func(field string) string) string {
	return fieldName.ReplaceAllStringFunc(e.msg, func(field string) string { return name(strings.Trim(field, "{}")) })
}

// normalize sets the defaults and checks every field. It returns what is wrong,
// each a *FieldError: of rules about the same fields, the first that is broken.
func (c *Config) normalize() (faults []error) {
	d := Defaults()
	c.Address = cmp.Or(c.Address, d.Address)
	c.SnapshotBytes, c.ElectionTimeout = cmp.Or(c.SnapshotBytes, d.SnapshotBytes), cmp.Or(c.ElectionTimeout, d.ElectionTimeout)
	c.MaxCalls, c.MaxMessageBytes = cmp.Or(c.MaxCalls, d.MaxCalls), cmp.Or(c.MaxMessageBytes, d.MaxMessageBytes)
	c.DrainTimeout, c.Logger = cmp.Or(c.DrainTimeout, d.DrainTimeout), cmp.Or(c.Logger, d.Logger)
	if c.Clock == nil {
		c.Clock = d.Clock
	}
	if c.Listen == nil {
		c.Listen = d.Listen
	}
	if c.Dial == nil {
		c.Dial = d.Dial
	}
	if c.space == nil {
		c.space = d.space
	}
	for _, n := range []struct {
		field string
		value int64
	}{
		{"MaxConnections", int64(c.MaxConnections)}, {"MaxCalls", int64(c.MaxCalls)}, {"MaxWorkers", int64(c.MaxWorkers)},
		{"MaxMessageBytes", int64(c.MaxMessageBytes)}, {"SnapshotBytes", c.SnapshotBytes},
		{"MaxLeases", int64(c.Bounds.MaxLeases)}, {"MaxLocks", int64(c.Bounds.MaxLocks)}, {"MaxWaiters", int64(c.Bounds.MaxWaiters)},
		{"MaxPending", int64(c.Bounds.MaxPending)}, {"MaxNamesPerCall", int64(c.Bounds.MaxNamesPerCall)},
	} {
		if n.value < 0 {
			faults = append(faults, wrong("{%s} must not be negative, and is %d", n.field, n.value))
		}
	}
	for _, n := range []struct {
		field string
		value time.Duration
	}{
		{"DrainTimeout", c.DrainTimeout}, {"MinTTL", c.Bounds.MinTTL}, {"MaxTTL", c.Bounds.MaxTTL}, {"MaxLockDelay", c.Bounds.MaxLockDelay},
	} {
		if n.value < 0 {
			faults = append(faults, wrong("{%s} must not be negative, and is %v", n.field, n.value))
		}
	}
	if faults != nil {
		return faults
	}
	c.Bounds = c.Bounds.WithDefaults()
	for _, check := range []func() error{c.checkListening, c.checkHTTP, c.checkPorts, c.checkMember, c.checkTLS, c.checkPeerTLS} {
		if err := check(); err != nil {
			faults = append(faults, err)
		}
	}
	c.TLSMode = cmp.Or(c.TLSMode, tlsModeRequire)
	if c.TLSClientAuth == "" {
		c.TLSClientAuth = clientAuthNone
		if c.TLSClientCA != "" || c.TLSTrustDomain != nil {
			c.TLSClientAuth = clientAuthOptional
		}
	}
	return faults
}

func (c *Config) checkListening() error {
	host, port, err := net.SplitHostPort(c.Address)
	switch b := c.Bounds; {
	case err == nil:
		return wrong("{Address} has no port, and is %q: give {Address} %s {Port} %s", c.Address, cmp.Or(host, "::"), port)
	case c.Port < 0 || c.Port > 65535:
		return wrong("{Port} must be from 0 to 65535, and is %d", c.Port)
	case c.MaxMessageBytes > 64<<20:
		return wrong("{MaxMessageBytes} must be at most 64 MiB, and is %d bytes", c.MaxMessageBytes)
	case b.MaxTTL < b.MinTTL:
		return wrong("{MinTTL} must be at most {MaxTTL}, and they are %v and %v", b.MinTTL, b.MaxTTL)
	}
	return nil
}

// checkHTTP checks the fields of what is served by HTTP.
func (c *Config) checkHTTP() error {
	for _, name := range c.HTTPHost {
		if _, err := netip.ParseAddr(name); err != nil && (name == "" || strings.ContainsAny(name, ":/*[] ")) {
			return wrong("{HTTPHost} must be names without ports, and has %q", name)
		}
	}
	if c.Pprof && c.MetricsAddress == "" && c.HTTPAddress == "" {
		return wrong("{Pprof} needs {HTTPAddress} or {MetricsAddress} HOST:PORT, where the profiles are served")
	}
	return checkAddresses([]address{{"HTTPAddress", c.HTTPAddress, 0}, {"MetricsAddress", c.MetricsAddress, 0}})
}

// address is a field with one; "" for none.
type address struct {
	field, value string
	least        int // port: 1 where others are to find it
}

func checkAddresses(list []address) error {
	for _, a := range list {
		if a.value != "" && !isAddress(a.value, a.least) {
			return wrong("{%s} must be HOST:PORT with a port from %d to 65535, and is %q", a.field, a.least, a.value)
		}
	}
	return nil
}

// isAddress reports whether a text is HOST:PORT, with a port from least on. Others
// look for a host only where that is above 0.
func isAddress(text string, least int) bool {
	host, service, err := net.SplitHostPort(text)
	port, unknown := net.LookupPort("tcp", service)
	return err == nil && unknown == nil && port >= least && (host != "" || least == 0)
}

// checkPorts finds two addresses of this server that cannot both be listened on.
func (c *Config) checkPorts() error {
	type place struct{ field, host, port string }
	var taken []place
	add := func(field, address string) {
		if host, port, err := net.SplitHostPort(address); err == nil && port != "0" {
			taken = append(taken, place{field, host, port})
		}
	}
	if c.Listener == nil {
		add("Port", net.JoinHostPort(strings.Trim(c.Address, "[]"), strconv.Itoa(c.Port)))
	}
	if !c.HTTPOptional {
		add("HTTPAddress", c.HTTPAddress)
	}
	add("MetricsAddress", c.MetricsAddress)
	if c.PeerListen != "" {
		add("PeerListen", c.PeerListen)
	} else {
		add("PeerAddress", c.PeerAddress)
	}
	for i, a := range taken {
		for _, b := range taken[:i] {
			if a.port == b.port && (isEverywhere(a.host) || isEverywhere(b.host) || sameHost(a.host, b.host)) {
				return wrong("{%s} and {%s} have the same port, %s", b.field, a.field, a.port)
			}
		}
	}
	return nil
}

// sameHost reports whether a server listens on the same address for both, as localhost
// and 127.0.0.1 are.
func sameHost(a, b string) bool {
	if a == b {
		return true
	}
	one, err := net.ResolveIPAddr("ip", a)
	two, none := net.ResolveIPAddr("ip", b)
	return err == nil && none == nil && one.String() == two.String()
}

// isEverywhere reports whether a server listens on all addresses of a host's name.
func isEverywhere(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return host == "" || ip.IsUnspecified()
}

// checkMember checks the fields of a cluster's member.
func (c *Config) checkMember() error {
	if err := checkAddresses([]address{
		{"PeerAddress", c.PeerAddress, 1}, {"PeerListen", c.PeerListen, 0}, {"Join", c.Join, 1}, {"AdvertiseAddress", c.AdvertiseAddress, 1},
	}); err != nil {
		return err
	}
	for _, list := range []struct {
		field   string
		members map[string]string
	}{{"InitialCluster", c.InitialCluster}, {"Moved", c.Moved}} {
		for _, id := range slices.Sorted(maps.Keys(list.members)) {
			if !isAddress(list.members[id], 1) || id == "" {
				return wrong("{%s} must be ID=HOST:PORT,ID=HOST:PORT,..., and has %q", list.field, id+"="+list.members[id])
			}
		}
	}
	switch {
	case c.PeerAddress == "" && (c.InitialCluster != nil || c.Moved != nil || c.Join != "" || c.PeerListen != ""):
		return wrong("a member of a cluster needs {PeerAddress} HOST:PORT, where the others reach it")
	case c.NodeID == "" && (c.InitialCluster != nil || c.Join != ""):
		return wrong("a member of a cluster needs a {NodeID}")
	case c.InitialCluster != nil && c.Join != "":
		return wrong("{InitialCluster} is for a new cluster and {Join} for one that runs; give one of them")
	case c.InitialCluster != nil && c.InitialCluster[c.NodeID] != c.PeerAddress:
		return wrong("{InitialCluster} must name this node as {NodeID} and {PeerAddress} do: %s=%s", c.NodeID, c.PeerAddress)
	case c.PeerAddress != "" && c.InMemory:
		return wrong("a member of a cluster keeps its log on disk; leave {InMemory} or {PeerAddress} out")
	case c.ElectionTimeout < 50*time.Millisecond || c.ElectionTimeout > time.Minute:
		return wrong("{ElectionTimeout} must be from 50ms to 1m, and is %v", c.ElectionTimeout)
	}
	if field, far := c.farPeer(); far != "" && c.PeerCert+c.PeerKey+c.PeerCA == "" && !c.InsecurePeers {
		return wrong("other machines reach {"+field+"} %s, and without certificates everybody who does can act as a member: give {PeerCert}, {PeerKey} and {PeerCA} ('distlock cert peer' makes them), or {InsecurePeers} on a network of your own", far)
	}
	return nil
}

// checkTLS checks the fields of TLS for clients.
func (c *Config) checkTLS() error {
	_, known := clientAuths[c.TLSClientAuth]
	switch {
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return wrong("{TLSCert} and {TLSKey} belong together")
	case c.TLSCert == "" && (c.TLSClientCA != "" || c.TLSTrustDomain != nil || c.TLSClientAuth != "" || c.TLSMode != ""):
		return wrong("{TLSClientCA}, {TLSTrustDomain}, {TLSClientAuth} and {TLSMode} need {TLSCert} and {TLSKey}")
	case c.TLSMode != "" && c.TLSMode != tlsModeRequire && c.TLSMode != tlsModeOptional:
		return wrong("{TLSMode} must be require or optional, and is %q", c.TLSMode)
	case c.TLSClientAuth != "" && !known:
		return wrong("{TLSClientAuth} must be none, optional or require, and is %q", c.TLSClientAuth)
	case c.TLSClientCA == "" && c.TLSTrustDomain == nil && c.TLSClientAuth != "" && c.TLSClientAuth != clientAuthNone:
		return wrong("{TLSClientAuth} %s needs {TLSClientCA}, the authority of the clients' certificates", c.TLSClientAuth)
	}
	for domain := range c.TLSTrustDomain {
		if err := auth.CheckTrustDomain(domain); err != nil {
			return wrong("{TLSTrustDomain}: %v", err)
		}
	}
	return nil
}

// checkPeerTLS checks those of TLS between members.
func (c *Config) checkPeerTLS() error {
	switch {
	case (c.PeerCert == "") != (c.PeerKey == "") || (c.PeerCert == "") != (c.PeerCA == ""):
		return wrong("{PeerCert}, {PeerKey} and {PeerCA} belong together")
	case c.PeerCert != "" && c.PeerAddress == "":
		return wrong("{PeerCert} needs {PeerAddress}: a server that is alone has no members to talk to")
	}
	return nil
}

// farPeer returns an address of a member that is not on loopback, and the field
// that has it; "" for none.
func (c *Config) farPeer() (field, address string) {
	for _, a := range [][2]string{{"PeerAddress", c.PeerAddress}, {"PeerListen", c.PeerListen}} {
		if a[1] != "" && !onLoopback(a[1]) {
			return a[0], a[1]
		}
	}
	for _, id := range slices.Sorted(maps.Keys(c.InitialCluster)) {
		if address := c.InitialCluster[id]; !onLoopback(address) {
			return "InitialCluster", address
		}
	}
	return "", ""
}
