package replica

import (
	"fmt"
	"strings"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/lease"
)

// permanent is an error that a restart does not fix: the flags or the data directory must change
// first. The command line detects its Permanent method, and exits with a code that keeps
// supervisors from restarting the server.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }
func (permanent) Permanent()      {}

// refuse is fmt.Errorf for a permanent error.
func refuse(format string, args ...any) error { return permanent{fmt.Errorf(format, args...)} }

// Permanent marks these errors as permanent.
func (*RemovedError) Permanent()  {}
func (*DivergedError) Permanent() {}
func (*CopyError) Permanent()     {}
func (*ListError) Permanent()     {}
func (*ReplacedError) Permanent() {}
func (*MovedError) Permanent()    {}
func (*LevelError) Permanent()    {}

// excluded is a reason to stop although the log is intact. It matches lease.ErrLogFailed.
type excluded struct{ error }

func (e excluded) Unwrap() error        { return e.error }
func (e excluded) Is(target error) bool { return target == lease.ErrLogFailed }

// RemovedError says that the node is no longer a member of its cluster.
type RemovedError struct{ NodeID, ClusterID string }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("node %s was removed from cluster %s: to add it again, start it with an empty data directory and --join", e.NodeID, e.ClusterID)
}

// CopyError says that members have seen another start of this node, so this process runs on a
// copy of its directory, or on a disk that was rolled back.
type CopyError struct {
	NodeID     string
	This, Last uint64
}

func (e *CopyError) Error() string {
	return fmt.Sprintf("this is start %d of node %s, and the other members know a start %d that this data directory has not had, so it is a copy, or an old one: "+
		"if %s runs elsewhere, only delete this directory; if not, start %s with its own; if that is lost: %s",
		e.This, e.NodeID, e.Last, e.NodeID, e.NodeID, datadir.StartAnew(e.NodeID))
}

// ListError says that the nodes of a new cluster were given different lists of
// its members.
type ListError struct {
	NodeID, Ours  string
	Other, Theirs string
}

func (e *ListError) Error() string {
	list := func(of string) string {
		if of == "" {
			return "no --initial-cluster"
		}
		return "--initial-cluster " + of
	}
	return fmt.Sprintf("node %s was started with %s, and %s with %s: give all of them the same list", e.NodeID, list(e.Ours), e.Other, list(e.Theirs))
}

// ReplacedError says that a cluster has a node of this name already, with
// another data directory.
type ReplacedError struct{ NodeID, Other, ClusterID string }

func (e *ReplacedError) Error() string {
	return fmt.Sprintf("cluster %s, of which %s is, has a member %s with another data directory than this one, which is empty: start %s with its own directory; "+
		"if that is lost: %s", e.ClusterID, e.Other, e.NodeID, e.NodeID, datadir.StartAnew(e.NodeID))
}

// MovedError says that the cluster knows this node at another address.
type MovedError struct{ NodeID, ClusterID, Recorded, Address string }

func (e *MovedError) Error() string {
	cluster := "the cluster"
	if e.ClusterID != "" {
		cluster = "this data directory is of cluster " + e.ClusterID + ", which"
	}
	return fmt.Sprintf("%s knows node %s at %s, not at %s: if it has moved, and nothing runs at its old address, distlock cluster add %s %s, then start it again",
		cluster, e.NodeID, e.Recorded, e.Address, e.NodeID, e.Address)
}

// checkName refuses names that could not be separated from the rest of an id,
// or of a list of members. Error: usageError.
func checkName(name string) error {
	if name == "" || len(name) > 64 {
		return usageError("a node id has 1 to 64 bytes")
	}
	if strings.ContainsAny(name, "#=,\n") {
		return usageError(fmt.Sprintf("a node id has none of # = , and is %q", name))
	}
	return nil
}

type usageError string

func (e usageError) Error() string { return string(e) }

// WrongUsage marks the error as invalid usage for the command line.
func (usageError) WrongUsage() {}
