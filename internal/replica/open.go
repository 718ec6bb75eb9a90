package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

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
		reported:   make(map[peer.Endpoint]bool),
	}
	r.led, r.endLed = context.WithCancel(context.Background())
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
		if r.starts, err = peer.OpenStarts(cfg.Dir, r.writeFile); err != nil {
			return nil, err
		}
		if err := r.saveIdentity(func(id *identity) {
			r.start, id.StartsBefore = peer.NextStart(id.Starts, id.StartsBefore)
			id.Starts++
		}); err != nil {
			return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
		}
	}
	r.peers = peer.New(peer.Config{
		Node: peerNode{r}, Self: r.self, Address: cfg.PeerAddress, Start: r.start, Starts: r.starts, Moved: cfg.Moved,
		Ready: r.started, MaxStrangers: cfg.MaxStrangers, TLS: cfg.PeerTLS, Dial: cfg.Dial, Logger: cfg.Logger,
	})
	defer func() {
		if err != nil {
			r.closePeers()
		}
	}()
	if r.hasPort() {
		if err := r.peers.Listen(cfg.Listen, cfg.PeerListen); err != nil {
			return nil, err
		}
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
	if r.hasPort() {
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

func (r *Replica) raftConfig() *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = r.self
	timeout := r.cfg.ElectionTimeout
	if !r.hasPort() {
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
	if !r.hasPort() {
		address, transport = raft.NewInmemTransport(raft.ServerAddress(r.self))
	} else {
		r.transport = newTransport(r)
		transport = r.transport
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
	if n := len(r.configuration().Servers.Servers); n > 1 && !r.hasPort() {
		r.raft.Shutdown().Error()
		return refuse("data directory %s is of a member of a cluster of %d: give this node's --peer-address", r.dir, n)
	}
	if r.hasPort() {
		r.peers.Serve(&peerService{r: r})
		if how == together {
			r.group.Add(1)
			go r.found()
		}
		return nil
	}
	r.lookForLeader()
	return nil
}
