package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/lease"
)

// ErrDirectoryGone is in the error with which a node stops whose data directory is not where
// it was.
var ErrDirectoryGone = errors.New("was removed, moved or replaced")

// held returns nil while the directory's path leads to the files that this node has
// open. Otherwise they were removed, or another directory is there: what this node goes
// on to grant would be lost at the next start, and what it writes by path would damage
// the other directory. So it stops. Everything that writes by path asks first.
func (r *Replica) held() error {
	ours, err := r.lock.Stat()
	if err != nil {
		return err
	}
	there, err := os.Stat(r.lock.Name())
	switch {
	case err == nil && os.SameFile(ours, there):
		return nil
	case err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR): // nobody knows
		return err
	}
	lost := "restore a backup (it still gives one), because in an empty one tokens begin anew"
	if r.cfg.PeerAddress != "" {
		lost = datadir.StartAnew(r.nodeID) + "; or, if it was alone, " + lost
	}
	err = fmt.Errorf("data directory %s %w under this server, which serves no more and writes nothing there: "+
		"start it again with the directory that it had; if that is lost: %s", r.dir, ErrDirectoryGone, lost)
	r.fail(excluded{err})
	return err
}

// Alone reports whether this node is the only voter: then no other refuses it with an empty
// directory, whose tokens begin anew.
func (r *Replica) Alone() bool { return r.voters() == 1 && r.Role() == lease.RoleVoter }

// hold looks once a second whether the directory is still there.
func (r *Replica) hold() {
	defer r.group.Done()
	for r.sleep(time.Second) {
		r.held()
	}
}

// writeFile writes a file of the data directory, as the function does.
func (r *Replica) writeFile(file string, text []byte) error {
	if err := r.held(); err != nil {
		return err
	}
	return r.save(file, text)
}

// PortFile is the file of a data directory that says which server took it,
// where none was told of it. It is not data of a server.
const PortFile = datadir.PortFile

// InUse reports whether a server uses the directory.
func InUse(dir string) (bool, error) { return datadir.InUse(dir) }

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
