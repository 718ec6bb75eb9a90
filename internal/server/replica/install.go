package replica

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
)

// receiveSnapshot downloads a leader's snapshot, and only then installs it. Raft would read it on its main
// loop, and so could not vote for as long as the sender is silent.
func (in *inbox) receiveSnapshot(request *raft.InstallSnapshotRequest, data io.Reader) (response any, err error) {
	logger := in.node.logger.With(zap.String("leader", peer.Name(raft.ServerID(request.ID))), zap.Int64("bytes", request.Size))
	logger.Info("receiving a snapshot, because this member is too far behind the leader's log")
	began := time.Now()
	file, err := in.node.disk.Download(data, request.Size)
	if err != nil {
		logger.Info("did not receive the whole snapshot; the leader will send it again", zap.Error(err))
		_, _ = io.Copy(io.Discard, data) // the transport would take the rest for the next message
		return nil, err
	}
	defer file.Close()
	logger.Info("received the snapshot", zap.Duration("took", time.Since(began).Round(time.Millisecond)))
	in.inTurn(func() { response, err = in.installSnapshot(request, file) })
	return response, err
}

// installSnapshot passes a snapshot to raft only if this node lacks its last entry, as the Raft paper requires.
// Raft 1.7.3 installs any snapshot and deletes the whole log, with the later entries that it has acknowledged.
func (in *inbox) installSnapshot(request *raft.InstallSnapshotRequest, data io.Reader) (any, error) {
	// Once raft has answered a heartbeat, it follows the sender and has stored all earlier messages.
	heartbeat, err := in.appendEntries(&raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term})
	if err != nil {
		return nil, err
	}
	index, term := request.LastLogIndex, request.LastLogTerm
	isKnown := index <= in.node.raft.AppliedIndex() || in.node.disk.Contains(index, term)
	if isKnown || !heartbeat.Success {
		return &raft.InstallSnapshotResponse{RPCHeader: heartbeat.RPCHeader, Term: heartbeat.Term, Success: heartbeat.Success}, nil
	}
	isLonger := in.node.raft.LastIndex() > index
	response, err := in.call(request, data)
	if installed, ok := response.(*raft.InstallSnapshotResponse); ok && installed.Success && isLonger {
		err = in.rewind(index, term)
	}
	return response, err
}

// rewind corrects raft's last index after a snapshot has replaced a longer log, such as a former leader's.
// Raft 1.7.3 keeps that index, and would reject the entries that follow the snapshot. It cannot win an election
// and append entries meanwhile, because the log that it remembers lacks committed ones.
func (in *inbox) rewind(index, term uint64) error {
	for { // repeats if raft's term has risen meanwhile
		request := &raft.AppendEntriesRequest{RPCHeader: fromNobody, Term: in.node.raft.CurrentTerm(), Entries: logstore.Rewind(index, term)}
		if response, err := in.appendEntries(request); err != nil || response.Success {
			return err
		}
	}
}

func (in *inbox) appendEntries(request *raft.AppendEntriesRequest) (*raft.AppendEntriesResponse, error) {
	response, err := in.call(request, nil)
	appended, _ := response.(*raft.AppendEntriesResponse)
	return appended, err
}

// skipCompacted removes the part of a message that this node has only in a snapshot. It is committed, so it
// equals the leader's. Raft 1.7.3 would reject the message, and the leader would send snapshots forever.
func (in *inbox) skipCompacted(request *raft.AppendEntriesRequest) {
	applied := in.node.raft.AppliedIndex()
	if request.PrevLogEntry > applied {
		return
	}
	if first, _ := in.node.disk.FirstIndex(); 0 < first && first <= max(request.PrevLogEntry, 1) {
		return
	}
	known := min(applied-request.PrevLogEntry, uint64(len(request.Entries)))
	request.PrevLogEntry, request.PrevLogTerm, request.Entries = 0, 0, request.Entries[known:] // raft compares nothing at index 0
}
