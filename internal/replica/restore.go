package replica

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// RestoreConfig says how to start a history from a backup.
type RestoreConfig struct {
	Dir   string      // becomes a data directory; may be a mounted volume
	From  io.Reader   // nil in Recover
	Above fence.Token // every new token is above it, whatever the backup says
	// Force moves a server's data that is in the directory into a directory
	// inside it, named in RestoreResult. Recover always does so.
	Force bool
	// HoldersStopped says that no client of the old cluster holds a lock: then there is no
	// grace period.
	HoldersStopped bool
	NodeID         string // "" means n1; in Recover the directory's
	PeerAddress    string // of a node that others will join; may be given later
	Now            time.Time
}

// check refuses what no server could start with. Error: usageError.
func (c *RestoreConfig) check() error {
	if c.PeerAddress != "" && !isPeerAddress(c.PeerAddress) {
		return usageError(fmt.Sprintf("a peer address is HOST:PORT, and is %q", c.PeerAddress))
	}
	return checkName(cmp.Or(c.NodeID, defaultNodeID))
}

// RestoreResult says what was restored.
type RestoreResult struct {
	BackupInfo
	NewClusterID string
	NodeID       string
	TokensAbove  fence.Token
	Grace        time.Duration // from its first start on, the cluster grants nothing for so long
	LongestLock  string        // a lock that was held with a TTL as long as Grace; "" for none
	MovedTo      string        // where the directory's data was moved; "" for none
	Unread       error         // why that data could not be read: Grace leaves out its TTLs
}

// Restore makes a data directory from a backup, for a server to start on: a new
// cluster with one member. Errors: datadir.ErrLocked, ErrNotBackup,
// machine.ErrTokensExhausted, the file system's. After an error either nothing
// has changed, or the next start or restore goes on where this one stopped.
func Restore(cfg RestoreConfig) (RestoreResult, error) {
	if err := cfg.check(); err != nil {
		return RestoreResult{}, err
	}
	info, old, m, err := readBackup(cfg.From)
	if err != nil {
		return RestoreResult{}, err
	}
	made, err := makeDirectory(cfg.Dir)
	if err != nil {
		return RestoreResult{}, err
	}
	lock, err := datadir.Lock(cfg.Dir)
	if err != nil {
		return RestoreResult{}, fmt.Errorf("data directory %s: %w", cfg.Dir, err)
	}
	defer lock.Close()
	old.Members = nil // they may keep running beside a copy that is restored elsewhere
	res, err := startHistory(cfg, info, old, m)
	if err != nil && made && res.NewClusterID == "" {
		os.RemoveAll(cfg.Dir)
	}
	return res, err
}

// Recover makes a new cluster with one member from the directory of a member
// whose cluster has lost its majority for good. It works like Restore, from
// what the directory has. Changes that other members acknowledged and this one
// had not received are lost. Errors: those of BackupDirectory and Restore.
func Recover(cfg RestoreConfig) (res RestoreResult, err error) {
	if err := cfg.check(); err != nil {
		return res, err
	}
	lock, err := lockStopped(cfg.Dir)
	if err != nil {
		return res, err
	}
	defer lock.Close()
	id, s, err := readDirectory(cfg.Dir)
	if err != nil {
		return res, err
	}
	var b bytes.Buffer
	info, err := writeBackup(&b, s, "", cfg.Now)
	if err != nil {
		return res, err
	}
	_, _, m, err := readBackup(&b)
	if err != nil {
		return res, err
	}
	cfg.NodeID, cfg.Force = id.NodeID, true
	return startHistory(cfg, info, s.note, m)
}

// makeDirectory makes a data directory, unless it is there already.
func makeDirectory(dir string) (made bool, err error) {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(dir)), 0o700); err != nil {
		return false, err
	}
	err = os.Mkdir(dir, 0o700)
	if errors.Is(err, os.ErrExist) {
		return false, nil
	}
	return err == nil, err
}

// mintedWithin is the clock time that one token stands for. No history averages more than the
// resulting half a million tokens a second.
const mintedWithin = 2 * time.Microsecond

// firstHistory is earlier than any history that did not begin with a backup.
var firstHistory = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// tokensBy is above the tokens of all histories until now.
func tokensBy(now time.Time) fence.Token {
	return machine.HistoryGap + fence.Token(max(now.Sub(firstHistory), 0)/mintedWithin)
}

// tokensAbove returns where a new history's tokens begin. last and then are the last token and
// the time of the state that it starts from.
//
// The result depends only on the clock, which rises faster than tokens are issued. So each history
// begins above the tokens of all earlier ones, whichever backup or member they came from. A clock
// that is behind the old state is ignored, and a fixed gap is left instead.
func tokensAbove(last fence.Token, then, now time.Time) fence.Token {
	above := tokensBy(now)
	if above <= last || now.Before(then) || now.Before(firstHistory) {
		return last + machine.HistoryGap
	}
	return above
}

// startHistory starts a history in a directory that the caller has locked. old is the
// note of the history that m is of. If the result has no new cluster id, nothing
// was changed.
func startHistory(cfg RestoreConfig, info BackupInfo, old note, m *machine.Machine) (res RestoreResult, err error) {
	if _, err := datadir.FinishReplacing(cfg.Dir); err != nil {
		return res, err
	}
	had, err := datadir.DataIn(cfg.Dir)
	if err != nil {
		return res, err
	}
	if len(had) > 0 && !cfg.Force {
		return res, fmt.Errorf("data directory %s has data: restore into an empty one, or with --force, which moves it aside", cfg.Dir)
	}
	above := max(cfg.Above, tokensAbove(m.LastToken(), info.At, cfg.Now))
	grace, longest, unread := m.LongestTTL(), "", error(nil)
	var later *machine.View // what is moved aside
	if len(had) > 0 && cfg.From != nil {
		// The data that is moved aside may have issued higher tokens, whatever the clock says.
		// If it is unreadable, the restore proceeds: that may be why it was started.
		_, aside, err := readDirectory(cfg.Dir)
		if unread = err; err == nil {
			above = max(above, aside.view.LastToken(), fence.Token(aside.view.Revision()))
			old.Members = aside.note.Members
			grace = max(grace, aside.view.LongestTTL())
			longest = aside.view.HeldFor(grace)
			later = aside.view
		}
	}
	if grace = cmp.Or(grace, machine.DefaultGrace); cfg.HoldersStopped {
		grace = 0
	}
	longest = cmp.Or(longest, m.HeldFor(grace))
	m.BeginGrace(grace)
	id := peer.RandomID()
	above, err = m.NewHistory(above, cfg.Now.UnixNano())
	if err != nil {
		return res, err
	}
	if later != nil {
		m.KeepDelays(later)
	}
	at := cfg.Now.UTC().Truncate(time.Second)
	restored := &lease.Restored{At: at, ClusterID: info.ClusterID, TokensAbove: above}
	if cfg.From != nil {
		restored.BackupAt = info.At
	}
	n := note{
		ClusterID: id, Restored: restored,
		Origins: append([]origin{{info.ClusterID, at}}, old.Origins[:min(len(old.Origins), originsKept-1)]...), Members: old.Members,
	}
	node := cmp.Or(cfg.NodeID, defaultNodeID)
	moved, err := datadir.Replace(cfg.Dir, cfg.Now, func(dir string) error {
		return writeHistory(dir, node, cfg.PeerAddress, snapshot{n, m.Copy()})
	})
	if err != nil {
		return res, err
	}
	return RestoreResult{BackupInfo: info, NewClusterID: id, NodeID: node, TokensAbove: above, Grace: time.Duration(grace), LongestLock: longest, MovedTo: moved, Unread: unread}, nil
}

// writeHistory writes a data directory that begins with a snapshot.
func writeHistory(dir, nodeID, peerAddress string, s snapshot) error {
	id := identity{ClusterID: s.note.ClusterID, NodeID: nodeID, Incarnation: peer.RandomID(), Begun: true, Unserved: true}
	if err := id.writeTo(dir, datadir.WriteFile); err != nil {
		return err
	}
	var failed error
	d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: defaultSegmentSize}, func(err error) { failed = err })
	if err != nil {
		return err
	}
	const term, index = 1, 1
	if s.view.Level() >= digestLevel { // no entry will begin the chain
		s.note.Chain = &chain{Begun: index, Index: index}
	}
	address, transport := raft.NewInmemTransport(raft.ServerAddress(cmp.Or(peerAddress, nodeID)))
	servers := raft.Configuration{Servers: []raft.Server{{ID: id.serverID(), Address: address}}}
	sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, index, term, servers, index, transport)
	if err == nil {
		err = s.Persist(sink)
	}
	if err == nil {
		err = d.Stable().SetUint64(currentTermKey, term)
	}
	return errors.Join(err, failed, d.Close())
}

// raiseUnservedTokens raises the tokens of a history that was never served, because another one
// from the same backup may have been served meanwhile. See core.markServed.
func raiseUnservedTokens(dir *directory, store raft.SnapshotStore, now time.Time) error {
	list, err := store.List()
	if err != nil || len(list) == 0 {
		return err
	}
	meta, content, err := store.Open(list[0].ID)
	if err != nil {
		return err
	}
	n, m, err := readSnapshot(content)
	if err = errors.Join(err, content.Close()); err != nil {
		return err
	}
	if above := tokensBy(now); n.Restored != nil && above > m.LastToken() {
		above, err := m.NewHistory(above, now.UnixNano())
		if err != nil {
			return err
		}
		n.Restored.TokensAbove = above
		_, transport := raft.NewInmemTransport("")
		sink, err := store.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, transport)
		if err == nil {
			err = snapshot{n, m.Copy()}.Persist(sink)
		}
		return dir.writeError(err)
	}
	return nil
}
