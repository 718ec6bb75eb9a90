package replica

import "github.com/distlock/distlock/internal/server/replica/datadir"

// ReinstateResult describes a member that may start again.
type ReinstateResult struct {
	NodeID      string
	ClusterID   string
	StoppedFor  string // the other cluster's ID; "" if the member had not stopped for one
	TokenAdvice string // with StoppedFor: whether the tokens must be raised for the guards
}

// Reinstate lets a member that has stopped for another cluster start again, with its data and its membership.
// It is safe to repeat, and does not exempt the member from stopping again. Errors: datadir.ErrLocked, ErrNoHistory,
// *datadir.CorruptError, *RemovedError, *DivergedError, *ReplacedError, *CopyError, file system errors.
func Reinstate(dir string) (ReinstateResult, error) {
	if !datadir.Supported {
		return ReinstateResult{}, datadir.ErrUnsupported
	}
	lock, err := lockStopped(dir)
	if err != nil {
		return ReinstateResult{}, err
	}
	defer lock.Close()
	id, err := readIdentity(dir)
	if err != nil {
		return ReinstateResult{}, err
	}
	if err := id.permanentExclusion(); err != nil {
		return ReinstateResult{}, err
	}
	res := ReinstateResult{NodeID: id.NodeID, ClusterID: id.ClusterID}
	if id.OutlivedBy == nil {
		return res, nil
	}
	res.StoppedFor, res.TokenAdvice = id.OutlivedBy.ClusterID, id.OutlivedBy.tokenAdvice(id)
	id.OutlivedBy = nil
	if err := id.writeTo(dir, datadir.WriteFile); err != nil {
		return ReinstateResult{}, datadir.CannotWrite(dir, err)
	}
	return res, nil
}
