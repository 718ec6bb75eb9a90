package replica

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Config configures a Replica. Dir and Store are required.
type Config struct {
	Dir    string
	Store  *lease.Store // empty; filled from the directory
	Logger *zap.Logger

	newest machine.Level // highest level this build knows, in tests; 0: the real one
	// Synced is told how long each write to the log took, including the disk; may
	// be nil. It must not block.
	Synced func(time.Duration)

	// NodeID names this member; "" means the directory's name, n1 in a new one.
	NodeID string
	// PeerAddress is where the other members reach this one, host:port. "" opens
	// no port: the node is then alone.
	PeerAddress string
	// PeerListen is the address to listen on for them; "" is PeerAddress.
	PeerListen string
	// MaxStrangers bounds the connections to the peer port that have not greeted
	// yet.
	MaxStrangers int
	// InitialCluster has the peer addresses, by node id, of the first members of
	// a new cluster, including this one; nil for this one alone. A used directory
	// knows its members and ignores it.
	InitialCluster map[string]string
	// Moved has the peer addresses, by node id, of members that have moved while
	// there is no leader, whom others would have to tell: see relocate.go.
	Moved map[string]string
	// Join makes a new directory wait until a cluster adds this node.
	Join bool
	// PeerTLS secures the traffic between members: every side shows a
	// certificate that the other verifies. nil for none.
	PeerTLS func() *tls.Config
	// ElectionTimeout is how long, at least, a member hears nothing of the
	// leader before it stands for election; 0 is DefaultElectionTimeout.
	ElectionTimeout time.Duration
	// ClientAddress is where clients reach this node, told to the others.
	ClientAddress string
	Version       string
	// Policy returns the hash of this node's policy, told to the others; may be nil.
	Policy func() string

	// SnapshotBytes is how much is written to the log between snapshots, and
	// SnapshotEntries how many entries, whichever comes first. TrailingEntries is
	// how many entries are kept behind a snapshot. 0 means the default.
	SnapshotBytes   int64
	SnapshotEntries uint64
	TrailingEntries uint64
	// SnapshotInterval is how often the number of entries is checked.
	SnapshotInterval time.Duration
	// SegmentSize is the size in bytes at which a new log file begins; its space
	// is reserved when it is made.
	SegmentSize int

	// Listen and Dial replace the network in tests; nil means package net's.
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	// WrapLog and wrapStable are put in front of the files by tests.
	WrapLog    func(raft.LogStore) raft.LogStore
	wrapStable func(raft.StableStore) raft.StableStore
	// alone replaces loneElectionTimeout in tests.
	alone time.Duration
}

const (
	// DefaultSnapshotBytes bounds what a restart must read.
	DefaultSnapshotBytes    = 64 << 20
	defaultSnapshotEntries  = 32_768
	defaultTrailingEntries  = 4_096
	defaultSnapshotInterval = 20 * time.Second
	defaultSegmentSize      = 32 << 20
	defaultMaxStrangers     = 256

	// cachedEntries is how many of the newest entries stay in memory for followers,
	// which else read them from the leader's disk. An entry has up to some MiB.
	cachedEntries = 16

	// DefaultElectionTimeout suits a network whose round trips take less than
	// some 10 ms.
	DefaultElectionTimeout = 200 * time.Millisecond

	// A lone voter need not wait for others: it is told to elect itself. The
	// timeout is how often raft wakes to check a leadership that nobody contests.
	loneElectionTimeout = time.Second
)
