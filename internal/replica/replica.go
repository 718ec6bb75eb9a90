// Package replica is the durable lease.Log: hashicorp/raft over raft-wal with
// file snapshots. A single node is a cluster of one member; without a peer
// address it opens no port.
package replica

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// excluded is a reason to stop although the log is sound: its error describes
// itself.
type excluded struct{ error }

func (e excluded) Unwrap() error        { return e.error }
func (e excluded) Is(target error) bool { return target == lease.ErrLogFailed }

// RemovedError says that the node is no longer a member of its cluster.
type RemovedError struct{ NodeID, ClusterID string }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("node %s was removed from cluster %s: to add it again, start it with an empty data directory and --join", e.NodeID, e.ClusterID)
}

// Errors and files of data directories.
type CorruptError = datadir.CorruptError

// ErrLocked says that another server uses the data directory.
var ErrLocked = datadir.ErrLocked

// PortFile is the file of a data directory that says which server took it,
// where none was told of it. It is not data of a server.
const PortFile = datadir.PortFile

// InUse reports whether a server uses the directory.
func InUse(dir string) (bool, error) { return datadir.InUse(dir) }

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
	// there is no leader, whom others would have to tell: see moves.go.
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

// Replica is a lease.Log in a directory.
type Replica struct {
	cfg        Config
	dir        string
	nodeID     string        // this node's name
	self       raft.ServerID // its name and incarnation
	start      start         // this start of the node
	starts     *starts       // of the other members; nil without a peer port
	logger     *zap.Logger
	lock       *os.File
	disk       *logstore.Store
	raft       *raft.Raft
	endRaft    func() raft.Future // shuts raft down, once
	peers      *peers             // nil without a peer port
	asker      *peers             // the same; without a peer port it can only introduce this node
	fsm        *fsm
	newest     machine.Level // the highest level this build knows
	leadership chan lease.Leadership
	futures    chan inFlight
	late       atomic.Int32  // those of them without a future
	started    chan struct{} // closed once raft is set: raft's goroutines begin earlier
	closing    chan struct{}
	group      sync.WaitGroup // the goroutines of Open

	sums            sums         // of what this node has applied
	differing       atomic.Int64 // members whose state is not that of most voters
	failedSnapshots atomic.Int64
	transferring    atomic.Bool   // the leadership: nothing is confirmed meanwhile
	hastening       atomic.Bool   // see hasten
	stalled         atomic.Bool   // the disk stalls: this node does not act as leader
	hasLed          atomic.Bool   // since it was started
	suspects        chan struct{} // buffered, one: this node may have been removed
	members         sync.Mutex    // held while the membership is being changed
	saving          sync.Mutex    // held while identity.json is written
	proposing       sync.RWMutex  // held to propose, and by Close to end proposing

	touch func() error                         // writes to the disk, but not to the log
	save  func(file string, text []byte) error // writeFile, which tests replace

	mu        sync.Mutex
	touching  *touching // nil while there is no touch
	id        identity
	note      note
	err       error // why the log stopped
	closed    bool
	leader    leader          // as this node knows it
	terms     []lease.Term    // see Terms
	leaving   chan<- struct{} // see handingOver
	sought    string          // the peer address of a member of another cluster that looks for this node
	reported  map[end]bool    // members of the old cluster that others have named
	news      chan struct{}   // closed and made anew when leader changes
	led       context.Context // ends when another node leads, or none
	endLed    context.CancelFunc
	committed logstore.Configuration // the last one known to be committed
}

// leader is the leader as one node knows it.
type leader struct {
	id      raft.ServerID
	term    uint64
	address string // peer address
	client  string // client address, once known
	serving bool   // this node leads, and its manager has been told
}

type inFlight struct {
	entry  []byte // while it has no future, see Propose
	future raft.ApplyFuture
	done   func(machine.Outcome, error)
}

// identity is kept in identity.json.
type identity struct {
	ClusterID string `json:"clusterId"` // empty until known
	NodeID    string `json:"nodeId"`
	// Incarnation is the directory's; "" in directories of the first builds.
	Incarnation string `json:"incarnation,omitempty"`
	Starts      uint64 `json:"starts,omitempty"` // counted with a peer port
	// StartsBefore is the Before of the next start.
	StartsBefore string `json:"startsBefore,omitempty"`
	// Address is the peer address that a leader has confirmed: the log may not
	// have it yet.
	Address string `json:"address,omitempty"`
	// List is cfg.InitialCluster, until the cluster has begun.
	List map[string]string `json:"initialCluster,omitempty"`
	// Begun says that the directory has had a history: if it has none now, it was
	// lost.
	Begun bool `json:"begun,omitempty"`
	// Unserved says that the directory was restored, and nothing was changed since.
	Unserved bool `json:"unserved,omitempty"`
	// LogEnd is what the log must have at the next start.
	LogEnd  logstore.End `json:"logEnd,omitzero"`
	Removed bool         `json:"removed,omitempty"` // from the cluster
	// Diverged says that the state differed from the other voters'.
	Diverged *DivergedError `json:"diverged,omitempty"`
	// Replaced says that the member of another cluster had this name and another
	// directory, and Copied that this is a copy. Both are for good: at the next start
	// there may be nobody who says so.
	Replaced *ReplacedError `json:"replaced,omitempty"`
	Copied   *CopyError     `json:"copied,omitempty"`
	// OutlivedBy is the leader that this node has given way to, until an operator makes
	// another history of the directory. Outlived is its peer address, and OutlivedAt when
	// that was: earlier builds have only these two.
	OutlivedBy *successor `json:"outlivedBy,omitempty"`
	Outlived   string     `json:"outlived,omitempty"`
	OutlivedAt time.Time  `json:"outlivedAt,omitzero"`
	// Alone is when the directory began a history without others; zero if it did not.
	Alone time.Time `json:"alone,omitzero"`
}

// mustHave is what the directory's log must have.
func (id *identity) mustHave() logstore.End {
	end := id.LogEnd
	if id.Begun {
		end.Index = max(end.Index, 1)
	}
	return end
}

// sealedIdentity is an identity as it is in the file: with a checksum of all the text
// before it, which files of earlier builds do not have.
type sealedIdentity struct {
	plainIdentity
	Checksum string `json:"checksum"`
}

type plainIdentity identity // without the methods

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(text, castagnoli)) }

// MarshalJSON implements json.Marshaler.
func (id identity) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(plainIdentity(id))
	if err != nil {
		return nil, err
	}
	text = text[:len(text)-1] // without the bracket
	return fmt.Appendf(text, `,"checksum":"%s"}`, checksum(text)), nil
}

// UnmarshalJSON implements json.Unmarshaler. Errors: errChecksum, those of json.
func (id *identity) UnmarshalJSON(text []byte) error {
	var file sealedIdentity
	if err := json.Unmarshal(text, &file); err != nil {
		return err
	}
	if file.Checksum != "" && file.Checksum != checksum(text[:bytes.LastIndexByte(text, ',')]) {
		return logstore.ErrChecksum
	}
	*id = identity(file.plainIdentity)
	return nil
}

// Check says what Open would refuse of a data directory and a member's name, as far as
// that can be seen without taking the directory. It changes nothing.
func Check(dir, nodeID string) error {
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		err = syscall.ENOTDIR
	}
	if to, linked := os.Readlink(dir); linked == nil && errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("it is a symbolic link to %s, which does not exist", to)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("data directory %s: %w", dir, datadir.Cause(err))
	}
	if _, err := os.Stat(filepath.Join(dir, datadir.IdentityFile)); errors.Is(err, os.ErrNotExist) && nodeID != "" {
		return checkName(nodeID)
	}
	return nil
}

// Open opens or makes the log in cfg.Dir and starts its goroutines; Close ends
// them. Errors: ErrLocked, *CorruptError, *RemovedError, errors of the file
// system and of the configuration.
func Open(cfg Config) (_ *Replica, err error) {
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	cfg.SnapshotBytes = orDefault(cfg.SnapshotBytes, DefaultSnapshotBytes)
	cfg.SnapshotEntries = orDefault(cfg.SnapshotEntries, defaultSnapshotEntries)
	cfg.TrailingEntries = orDefault(cfg.TrailingEntries, defaultTrailingEntries)
	cfg.SnapshotInterval = orDefault(cfg.SnapshotInterval, defaultSnapshotInterval)
	cfg.SegmentSize = orDefault(cfg.SegmentSize, defaultSegmentSize)
	cfg.ElectionTimeout = orDefault(cfg.ElectionTimeout, DefaultElectionTimeout)
	cfg.PeerListen = orDefault(cfg.PeerListen, cfg.PeerAddress)
	cfg.MaxStrangers = orDefault(cfg.MaxStrangers, defaultMaxStrangers)
	if cfg.Listen == nil {
		cfg.Listen = net.Listen
	}
	if cfg.Dial == nil {
		cfg.Dial = (&net.Dialer{}).DialContext
	}
	r := &Replica{
		cfg: cfg, dir: cfg.Dir, logger: cfg.Logger,
		leadership: make(chan lease.Leadership),
		futures:    make(chan inFlight, 64),
		started:    make(chan struct{}),
		closing:    make(chan struct{}),
		news:       make(chan struct{}),
		suspects:   make(chan struct{}, 1),
		reported:   make(map[end]bool),
	}
	r.led, r.endLed = context.WithCancel(context.Background())
	r.asker = &peers{r: r}
	r.asker.ctx, r.asker.cancel = context.WithCancel(context.Background())
	r.newest = orDefault(cfg.newest, machine.NewestLevel)
	// A history begins at the first level, whatever build makes the first member:
	// the log raises it.
	cfg.Store.Restore(machine.NewAt(0, machine.FirstLevel))
	r.fsm = &fsm{store: cfg.Store, newest: r.newest, fail: r.fail, learned: r.learned, configured: r.configured, sums: &r.sums}
	if err := Check(cfg.Dir, cfg.NodeID); err != nil { // a refused start leaves nothing behind
		return nil, err
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.Cause(err))
	}
	if r.lock, err = datadir.Lock(cfg.Dir); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, err)
	}
	defer func() {
		if err != nil {
			r.lock.Close()
		}
		var corrupt *CorruptError
		if cfg.PeerAddress != "" && errors.As(err, &corrupt) {
			corrupt.Member = orDefault(r.nodeID, cfg.NodeID)
		}
	}()
	r.touch, r.save = r.touchLock, datadir.WriteFile
	if again, err := datadir.FinishReplacing(cfg.Dir); err != nil {
		return nil, fmt.Errorf("data directory %s: cannot finish the restore that was interrupted: %w", cfg.Dir, err)
	} else if again {
		r.logger.Info("finished the restore that was interrupted", zap.String("dataDir", cfg.Dir))
	}
	if err := r.identify(); err != nil {
		return nil, err
	}
	if err := datadir.Tighten(cfg.Dir); err != nil { // only once it is known to be a server's
		return nil, err
	}
	r.disk, err = logstore.Open(logstore.Config{
		Dir: cfg.Dir, Logger: cfg.Logger, SegmentSize: cfg.SegmentSize,
		SnapshotBytes: cfg.SnapshotBytes, SnapshotEntries: cfg.SnapshotEntries, TrailingEntries: cfg.TrailingEntries,
		End: r.id.mustHave(), SaveEnd: func(end logstore.End) error { return r.saveIdentity(func(id *identity) { id.LogEnd = end }) },
		Held: r.held, Synced: cfg.Synced, SnapshotFailed: r.snapshotFailed, WrapLog: cfg.WrapLog, WrapStable: cfg.wrapStable,
	}, r.fail)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			r.disk.Close()
		}
	}()
	if r.id.Unserved {
		if err := r.serveFirst(time.Now()); err != nil { // the process's clock
			return nil, err
		}
	}
	if cfg.PeerAddress != "" {
		if r.starts, err = openStarts(cfg.Dir); err != nil {
			return nil, err
		}
		r.starts.write = r.writeFile
		if err := r.saveIdentity(func(id *identity) { r.start = id.next() }); err != nil {
			return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
		}
		if r.peers, err = listenPeers(r); err != nil {
			return nil, err
		}
		r.asker = r.peers
		defer func() {
			if err != nil {
				r.peers.close()
			}
		}()
	}
	how, err := r.begins()
	if err != nil {
		return nil, err
	}
	if err := r.startRaft(how); err != nil {
		return nil, err
	}
	r.group.Add(4)
	go r.watch()
	go r.answer()
	go r.compact()
	go r.hold()
	if r.Restored() != nil {
		r.group.Add(1)
		go r.giveWay()
	}
	if r.peers != nil {
		r.group.Add(3)
		go r.compare()
		go r.findLeader()
		go r.guard()
	}
	return r, nil
}

func orDefault[T comparable](v, d T) T {
	var zero T
	if v == zero {
		return d
	}
	return v
}

// identify reads this node's identity, or makes it at the first start.
func (r *Replica) identify() error {
	file := filepath.Join(r.dir, datadir.IdentityFile)
	text, err := os.ReadFile(file)
	if err == nil {
		if err = json.Unmarshal(text, &r.id); err == nil && r.id.NodeID == "" {
			err = machine.ErrCorrupt
		}
		if err != nil {
			return &CorruptError{File: file, Err: err}
		}
		r.nodeID = r.id.NodeID
		r.self = serverID(r.nodeID, r.id.Incarnation)
		switch {
		case r.id.Removed:
			return &RemovedError{NodeID: r.nodeID, ClusterID: r.id.ClusterID}
		case r.id.Diverged != nil:
			return r.id.Diverged
		case r.id.Replaced != nil:
			return r.id.Replaced
		case r.id.Copied != nil:
			return r.id.Copied
		case r.id.OutlivedBy != nil:
			return r.givenWay(r.id.OutlivedBy)
		case r.cfg.NodeID != "" && r.cfg.NodeID != r.nodeID:
			return refuse("data directory %s belongs to node %s, not %s: start it with --node-id %s, or with another directory",
				r.dir, r.nodeID, r.cfg.NodeID, r.nodeID)
		}
		return nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("data directory %s: %s cannot be read: %w", r.dir, datadir.IdentityFile, datadir.Cause(err))
	}
	for _, later := range []string{datadir.MetaFile, "*.wal", datadir.SnapshotsDir, datadir.StartsFile} {
		if found, _ := filepath.Glob(filepath.Join(r.dir, later)); len(found) > 0 {
			return &CorruptError{File: file, Err: os.ErrNotExist}
		}
	}
	r.nodeID = orDefault(r.cfg.NodeID, "n1")
	if r.cfg.InitialCluster != nil && r.cfg.InitialCluster[r.nodeID] == "" {
		return refuse("the initial cluster does not name this node, %s", r.nodeID)
	}
	if err := r.saveIdentity(func(id *identity) { id.NodeID, id.Incarnation = r.nodeID, newIncarnation() }); err != nil {
		return fmt.Errorf("data directory %s: %w", r.dir, datadir.CannotWrite(r.dir, err))
	}
	r.self = serverID(r.nodeID, r.id.Incarnation)
	return nil
}

// saveIdentity changes this node's identity in the directory.
func (r *Replica) saveIdentity(change func(*identity)) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	r.mu.Lock()
	id := r.id
	r.mu.Unlock()
	change(&id)
	text, err := json.Marshal(id)
	if err != nil {
		return err
	}
	if err := r.writeFile(filepath.Join(r.dir, datadir.IdentityFile), append(text, '\n')); err != nil {
		return err
	}
	r.mu.Lock()
	r.id = id
	r.mu.Unlock()
	return nil
}

// beginning is how a node gets its log.
type beginning int

const (
	goesOn   beginning = iota // it has a log
	alone                     // it writes the first entry
	together                  // it begins with the others of its list, if there are any
	joins                     // a leader gives it one
)

// begins decides how this node gets its log, and removes what a killed first
// start has left. It is called before raft runs.
func (r *Replica) begins() (beginning, error) {
	if err := r.forgetHalfBegun(); err != nil {
		return 0, &CorruptError{File: r.dir, Err: err}
	}
	if err := r.keepList(); err != nil {
		return 0, err
	}
	if r.peers != nil {
		r.peers.group.Add(1)
		go r.peers.accept() // it reads the list
		if err := r.confirmAddress(); err != nil {
			return 0, err
		}
	}
	existing, err := raft.HasExistingState(r.disk, r.disk, r.disk.Snapshots)
	switch {
	case err != nil:
		return 0, &CorruptError{File: r.dir, Err: err}
	case existing:
		return goesOn, nil
	case r.cfg.Join:
		return joins, nil
	case r.ClusterID() != "": // two histories would have the same cluster id
		return 0, refuse("data directory %s is of a node that cluster %s took in and that has nothing of its log yet: start it with --join", r.dir, r.ClusterID())
	case r.peers != nil:
		return together, nil
	}
	return alone, nil
}

func (r *Replica) raftConfig() *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = r.self
	timeout := r.cfg.ElectionTimeout
	if r.peers == nil {
		timeout = orDefault(r.cfg.alone, loneElectionTimeout)
	}
	config.HeartbeatTimeout, config.ElectionTimeout = timeout, timeout
	config.LeaderLeaseTimeout, config.CommitTimeout = timeout, min(timeout, 20*time.Millisecond)
	config.SnapshotInterval, config.SnapshotThreshold = r.cfg.SnapshotInterval, r.cfg.SnapshotEntries
	config.TrailingLogs = r.cfg.TrailingEntries
	config.MaxAppendEntries = 16 // an entry is a batch, of up to some MiB
	config.BatchApplyCh = true
	config.ShutdownOnRemove = false // this package reports a removal
	config.Logger = logstore.Quiet(r.logger.Named("raft"))
	return config
}

// startRaft starts raft, and reads the directory.
func (r *Replica) startRaft(how beginning) (err error) {
	config := r.raftConfig()
	var transport raft.Transport
	address := raft.ServerAddress(r.cfg.PeerAddress)
	if r.peers == nil {
		address, transport = raft.NewInmemTransport(raft.ServerAddress(r.self))
	} else {
		transport = r.peers.raftTransport()
	}
	if how == alone {
		servers := raft.Configuration{Servers: []raft.Server{{ID: config.LocalID, Address: address}}}
		// The log itself keeps the term: it returns its errors, while disk's
		// SetUint64 ends the goroutine that calls it.
		if err := raft.BootstrapCluster(config, r.disk, r.disk.Stable(), r.disk.Snapshots, transport, servers); err != nil {
			return fmt.Errorf("data directory %s: %w", r.dir, datadir.Cause(err))
		}
	}
	recent, err := raft.NewLogCache(cachedEntries, r.disk)
	if err != nil {
		return err
	}
	made := make(chan struct{})
	go func() { // which ends early if the term cannot be written
		defer close(made)
		defer func() { // raft panics if an older snapshot that it turned to does not fit the log
			if p := recover(); p != nil {
				err = fmt.Errorf("%v", p)
			}
		}()
		r.raft, err = raft.NewRaft(config, r.fsm, recent, r.disk, r.disk.Snapshots, transport)
	}()
	<-made
	if err := r.Err(); err != nil && r.raft == nil {
		return fmt.Errorf("data directory %s: %w", r.dir, err)
	}
	// Raft goes on with an older snapshot, which may not fit the log.
	if err == nil && r.fsm.unread != nil {
		r.raft.Shutdown().Error()
	}
	var level *LevelError
	switch unread := r.fsm.unread; {
	case errors.Is(unread, machine.ErrUnknownCommand), errors.As(unread, &level):
		return refuse("data directory %s is of a newer version: %w", r.dir, unread)
	case err != nil, unread != nil:
		return &CorruptError{File: r.dir, Err: errors.Join(err, unread)}
	}
	r.endRaft = sync.OnceValue(r.raft.Shutdown)
	close(r.started)
	if n := len(r.configuration().Servers.Servers); n > 1 && r.peers == nil {
		r.raft.Shutdown().Error()
		return refuse("data directory %s is of a member of a cluster of %d: give this node's --peer-address", r.dir, n)
	}
	if r.peers != nil {
		r.peers.serve()
		if how == together {
			r.group.Add(1)
			go r.found()
		}
		return nil
	}
	r.lookForLeader()
	return nil
}

// forgetHalfBegun repeats a first start whose process died after raft's
// BootstrapCluster had written term 1 and before it wrote the first entry: raft
// takes the term for a history, and would wait for ever for a leader. Nobody
// can have voted in term 1.
func (r *Replica) forgetHalfBegun() error {
	key := []byte("CurrentTerm")
	if term, err := r.disk.GetUint64(key); r.cfg.Join || err != nil || term != 1 {
		return nil // HasExistingState reports the error
	}
	last, err := r.disk.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	if list, err := r.disk.Snapshots.List(); err != nil || len(list) > 0 {
		return err
	}
	return r.disk.Stable().SetUint64(key, 0)
}

// configuration returns the latest one, which may not be committed yet.
func (r *Replica) configuration() logstore.Configuration { return r.disk.Members.Latest() }

// NodeID returns the name of this member.
func (r *Replica) NodeID() string { return r.nodeID }

// MemberID returns this member's name with its data directory's incarnation:
// the id that the members use.
func (r *Replica) MemberID() string { return string(r.self) }

// ClusterID returns the random id of the cluster; "" until a new cluster has
// had its first leader.
func (r *Replica) ClusterID() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.ClusterID
}

// begun reports whether this directory has had a history.
func (r *Replica) begun() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.Begun
}

// Restored returns the backup that this history began with; nil for none.
func (r *Replica) Restored() *lease.Restored {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.note.Restored
}

// AppliedIndex returns the index of the last applied log entry.
func (r *Replica) AppliedIndex() uint64 { return r.raft.AppliedIndex() }

// Term returns the term that this node is in, whoever leads.
func (r *Replica) Term() uint64 { return r.raft.CurrentTerm() }

// Propose implements lease.Log.
func (r *Replica) Propose(batch machine.Batch, done func(machine.Outcome, error)) {
	entry := machine.AppendBatch(make([]byte, 0, 64*len(batch.Commands)), &batch)
	r.proposing.RLock()
	defer r.proposing.RUnlock()
	select {
	case <-r.closing:
		done(machine.Outcome{}, lease.ErrNotLeader)
		return
	default:
	}
	f := inFlight{entry: entry, done: done}
	if r.late.Load() == 0 && (!r.unserved() || onlyGrace(batch.Commands)) {
		f.future = r.raft.Apply(entry, 0)
	} else { // this history is to be noted as served first, and whoever proposes must not wait for the disk
		r.late.Add(1)
	}
	r.futures <- f // answer takes it
}

// onlyGrace reports whether commands only count the grace period: then the history is
// not served yet.
func onlyGrace(list []machine.Command) bool {
	for _, c := range list {
		if _, ok := c.(*machine.Grace); !ok {
			return false
		}
	}
	return true
}

// proposeLate notes that this history is served, and then proposes an entry that waited for
// that; nil when this node ends before.
func (r *Replica) proposeLate(entry []byte) raft.ApplyFuture {
	defer r.late.Add(-1)
	noted := make(chan error, 1)
	r.group.Add(1) // the directory stays locked until the write has ended
	go func() {
		defer r.group.Done()
		noted <- r.serves()
	}()
	select {
	case err := <-noted:
		if err == nil {
			return r.raft.Apply(entry, 0)
		}
		r.fail(err)
	case <-r.closing:
	}
	return nil
}

// answer waits for the proposals in flight, in order, and answers each
// proposer.
func (r *Replica) answer() {
	defer r.group.Done()
	for f := range r.futures {
		if f.future != nil {
			f.done(r.result(f.future))
			continue
		}
		// All that waits is proposed before the first is answered: otherwise each would wait
		// for the disk by itself, as long as others come meanwhile.
		f.future = r.proposeLate(f.entry)
		list := []inFlight{f}
		for r.late.Load() > 0 {
			next := <-r.futures
			if next.future == nil {
				next.future = r.proposeLate(next.entry)
			}
			list = append(list, next)
		}
		for _, f := range list {
			if f.future == nil {
				f.done(machine.Outcome{}, lease.ErrNotLeader)
			} else {
				f.done(r.result(f.future))
			}
		}
	}
}

// wait asks raft and waits for its answer. With a disk that fails, raft's
// goroutine may end and leave what it was asked without an answer: so wait
// ends with a log that has failed, too. It costs a goroutine.
func (r *Replica) wait(ask func() raft.Future) error {
	answer := make(chan error, 1)
	go func() { answer <- ask().Error() }()
	select {
	case err := <-answer:
		return err
	case <-r.closing:
	}
	if r.disk.Over() {
		return raft.ErrRaftShutdown
	}
	return <-answer
}

func (r *Replica) result(future raft.ApplyFuture) (machine.Outcome, error) {
	if err := r.wait(func() raft.Future { return future }); err != nil {
		if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return machine.Outcome{}, lease.ErrNotLeader
		}
		return machine.Outcome{}, fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, err)
	}
	out, ok := future.Response().(machine.Outcome)
	if !ok { // the entry could not be applied, and the node is stopping
		return machine.Outcome{}, lease.ErrOutcomeUnknown
	}
	return out, nil
}

// compact takes a snapshot when much was written since the last one. Raft
// decides by the number of entries, which says little about their size. When
// the level has risen, compact takes as many snapshots as are kept: an older
// build then stops, because it can read none of them. Otherwise it would read
// the log, but only up to where the members tell it, and they do not talk to
// it.
func (r *Replica) compact() {
	defer r.group.Done()
	every := time.NewTicker(time.Second)
	defer every.Stop()
	var notBefore time.Time // after a failed snapshot
	for {
		select {
		case <-every.C:
		case <-r.closing:
			return
		}
		r.trail()
		due, rose := 0, r.fsm.rose.Load() && r.voters() > 1
		switch {
		case time.Now().Before(notBefore):
			rose = false // for now
		case rose:
			due = logstore.Kept
		case r.disk.Written() >= r.cfg.SnapshotBytes:
			due = 1
		}
		for ; due > 0; due-- {
			written := r.disk.Written()
			if err := r.wait(func() raft.Future { return r.raft.Snapshot() }); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
				notBefore = time.Now().Add(snapshotAgain)
				break
			}
			r.disk.Snapshotted(written)
		}
		if rose && due == 0 {
			r.fsm.rose.Store(false)
		}
	}
}

const snapshotAgain = 10 * time.Second

// trail bounds the entries that stay in the log behind a snapshot, for
// followers that are a little behind: a restart reads them no longer than the
// entries between two snapshots.
func (r *Replica) trail() {
	now := r.raft.ReloadableConfig()
	most := uint64(r.disk.Within(r.cfg.SnapshotBytes))
	if most < now.TrailingLogs || most > now.TrailingLogs*5/4 {
		now.TrailingLogs = most
		if err := r.raft.ReloadConfig(now); err != nil {
			r.logger.Warn("raft does not take how many entries are to stay in the log", zap.Error(err))
		}
	}
}

// snapshotFailed reports that a snapshot could not be written: meanwhile the
// log grows, and a restart takes longer.
func (r *Replica) snapshotFailed(err error) {
	if r.Err() != nil { // which was told
		return
	}
	r.failedSnapshots.Add(1)
	r.logger.Warn("a snapshot could not be written: the log grows until one can", zap.Error(datadir.Cause(err)))
}

// FailedSnapshots counts the snapshots that could not be written.
func (r *Replica) FailedSnapshots() int { return int(r.failedSnapshots.Load()) }

// Err implements lease.Log.
func (r *Replica) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// fail stops the log: from now on nothing is acknowledged. The process must be
// started again, once the problem is solved.
func (r *Replica) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil || r.closed {
		return
	}
	r.err = err
	select {
	case <-r.started:
		r.logger.Error("the log cannot go on: nothing is acknowledged from now on", zap.Error(err))
	default: // Open returns it
	}
	close(r.closing)
}

// Close implements lease.Log.
func (r *Replica) Close() error { return r.CloseWithin(closeWithin) }

// CloseWithin is Close, but waits for a hanging disk no longer than d.
func (r *Replica) CloseWithin(d time.Duration) error {
	until := time.Now().Add(d) // the process's clock
	r.proposing.Lock()         // no proposal is between checking closed and handing over
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		r.proposing.Unlock()
		return nil
	}
	r.closed = true
	if r.err == nil {
		close(r.closing)
	}
	r.mu.Unlock()
	close(r.futures)
	r.proposing.Unlock()
	r.asker.cancel()
	// Raft answers what it was given only while it runs: what it has not looked
	// at when it is shut down would never be answered.
	ended := make(chan struct{})
	go func() {
		r.group.Wait()
		close(ended)
	}()
	r.await(ended, until)
	if r.peers != nil {
		r.peers.stop()
	}
	over := make(chan struct{})
	var err error
	go func() { // it does the rest, because a disk may answer after all
		defer close(over)
		err = r.endRaft().Error()
		<-ended
		r.setLeader(func(l *leader) { *l = leader{} })
		r.endLed()
		if r.peers != nil {
			r.peers.close()
		}
		err = errors.Join(err, r.held(), r.disk.Close(), r.lock.Close())
	}()
	if !r.await(over, until) {
		return errors.New("the disk did not answer: the log could not be closed")
	}
	return err
}

// await waits until something has ended, but not after until, and no longer
// than a write takes on a disk that counts as hanging.
func (r *Replica) await(ended <-chan struct{}, until time.Time) bool {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for time.Now().Before(until) && r.disk.Writing() < r.stallAfter() {
		select {
		case <-ended:
			return true
		case <-look.C:
		}
	}
	select {
	case <-ended:
		return true
	default:
		return false
	}
}

// closeWithin bounds how long Close waits for a disk.
const closeWithin = 5 * time.Second
