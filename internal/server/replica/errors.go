package replica

import (
	"fmt"
	"strings"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/lease"
)

// permanentError is an error that a restart does not fix: the flags or the data directory must
// change first. The command line detects its Permanent method, and exits with a code that keeps
// supervisors from restarting the server.
type permanentError struct{ error }

func (p permanentError) Unwrap() error { return p.error }
func (permanentError) Permanent()      {}

// permanentErrorf is fmt.Errorf for a permanent error.
func permanentErrorf(format string, args ...any) error {
	return permanentError{fmt.Errorf(format, args...)}
}

// Permanent marks these errors as permanent.
func (*RemovedError) Permanent()  {}
func (*DivergedError) Permanent() {}
func (*CopyError) Permanent()     {}
func (*ListError) Permanent()     {}
func (*ReplacedError) Permanent() {}
func (*MovedError) Permanent()    {}
func (*LevelError) Permanent()    {}

// exclusionError is a reason to stop even though the log is intact. It matches
// lease.ErrLogFailed.
type exclusionError struct{ error }

func (e exclusionError) Unwrap() error        { return e.error }
func (e exclusionError) Is(target error) bool { return target == lease.ErrLogFailed }

// RemovedError indicates that the node is no longer a member of its cluster.
type RemovedError struct{ NodeID, ClusterID string }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("member %s was removed from cluster %s: to add it again, start it with an empty data directory and --join instead of --initial-cluster",
		e.NodeID, e.ClusterID)
}

// CopyError indicates that other members have seen a different start of this node. This process
// is running on a copy of the node's directory, or on a disk that was rolled back.
type CopyError struct {
	NodeID     string
	This, Last uint64
}

func (e *CopyError) Error() string {
	return fmt.Sprintf("the data directory of %s is stale: this is its start %d, but the cluster has seen a start %d that it does not record, so it is a copy or an old backup; "+
		"if %s is running elsewhere, leave this directory unused; if not, start %s with its own directory; if that is lost: %s",
		e.NodeID, e.This, e.Last, e.NodeID, e.NodeID, datadir.StartAnew(e.NodeID))
}

// ListError indicates that the nodes of a new cluster were given different member lists.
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
	return fmt.Sprintf("member %s was started with %s, and %s with %s: give all members the same list", e.NodeID, list(e.Ours), e.Other, list(e.Theirs))
}

// ReplacedError indicates that a cluster already has a member with this node's name and a
// different data directory.
type ReplacedError struct{ NodeID, Other, ClusterID string }

func (e *ReplacedError) Error() string {
	return fmt.Sprintf("this data directory is empty, but cluster %s (reported by %s) already has a member %s with a different one: start %s with its own directory; "+
		"if that is lost: %s", e.ClusterID, e.Other, e.NodeID, e.NodeID, datadir.StartAnew(e.NodeID))
}

// MovedError indicates that the cluster knows this node at another address.
type MovedError struct{ NodeID, ClusterID, Recorded, Address string }

func (e *MovedError) Error() string {
	cluster := "the cluster"
	if e.ClusterID != "" {
		cluster = "this data directory belongs to cluster " + e.ClusterID + ", which"
	}
	return fmt.Sprintf("%s knows member %s at %s, not at %s: if it has moved and nothing is running at its old address, run distlock cluster add %s %s, "+
		"then restart it",
		cluster, e.NodeID, e.Recorded, e.Address, e.NodeID, e.Address)
}

// checkName returns a usageError for a name that would be ambiguous within a member ID or a
// member list.
func checkName(name string) error {
	if name == "" || len(name) > 64 {
		return usageError("a member name must be 1 to 64 bytes long")
	}
	if strings.ContainsAny(name, "#=,\n") {
		return usageError(fmt.Sprintf("member name %q must not contain '#', '=', ',' or a newline", name))
	}
	return nil
}

type usageError string

func (e usageError) Error() string { return string(e) }

// WrongUsage marks the error as invalid usage for the command line.
func (usageError) WrongUsage() {}
