package transport

import (
	"bufio"
	"context"
	"errors"
	"io"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

const (
	// backupChunk is the approximate size of one backup message.
	backupChunk = 256 << 10
	// maxBackups limits concurrent backups, because each keeps a snapshot of the state in
	// memory until its client has read everything.
	maxBackups = 2
	backupNote = "backup"
)

// Backup streams the leader's state. On a follower, both that member's policy and the leader's must
// allow it.
func (s *clusterService) Backup(_ *pb.BackupRequest, stream pb.ClusterService_BackupServer) (err error) {
	c := callerOf(stream.Context())
	if err := c.auditDenial(c.mayAdminister()); err != nil {
		return err
	}
	leaderAudits := false
	defer func() {
		if !leaderAudits {
			c.auditAdmin(backupNote, "", err)
		}
	}()
	if s.cfg.Cluster == nil {
		return &lease.MemberError{Msg: "an in-memory server has nothing to back up"}
	}
	if !s.backups.Enter(maxBackups) {
		return &lease.ExhaustedError{What: "concurrent backups", Max: maxBackups}
	}
	defer s.backups.Leave()
	ctx, stop := c.monitor(stream.Context(), (*caller).mayAdminister)
	defer stop()
	w := bufio.NewWriterSize(chunkWriter{ctx, stream}, backupChunk)
	err = s.cfg.Cluster.Backup(w)
	if isNotLeader(err) && !c.call.conn.peer {
		leaderAudits, err = s.forward.backup(ctx, chunkWriter{ctx, stream})
		return accessLost(ctx, err)
	}
	if err != nil {
		return accessLost(ctx, err)
	}
	if err := w.Flush(); err != nil {
		return accessLost(ctx, err)
	}
	s.cfg.Observer.BackedUp()
	return nil
}

// chunkWriter sends each write as a backup message, and fails once the caller loses access.
type chunkWriter struct {
	ctx    context.Context
	stream pb.ClusterService_BackupServer
}

// Write implements io.Writer. The message has been encoded when it returns.
func (c chunkWriter) Write(p []byte) (int, error) {
	if err := accessLost(c.ctx, nil); err != nil {
		return 0, err
	}
	if err := c.stream.Send(&pb.BackupResponse{Chunk: p}); err != nil {
		return 0, err
	}
	return len(p), nil
}

// backup copies a backup from the leader, which authorizes the caller again and audits the outcome.
// audited is false if the leader did not respond or was lost.
func (f *forwarder) backup(ctx context.Context, to io.Writer) (audited bool, err error) {
	wait, stopWaiting := context.WithTimeout(ctx, f.leaderTimeout)
	defer stopWaiting()
	conn, leaderCtx, err := f.cluster.Leader(wait, laneCall)
	if err != nil || conn == nil { // if this node has just become the leader, the client's retry succeeds
		return false, lease.ErrNotLeader
	}
	c := callerOf(ctx)
	out, cancel := context.WithCancel(metadata.AppendToOutgoingContext(forwardedFor(ctx, c.principal), fromKey, c.from()))
	defer cancel()
	outlastLeader := context.AfterFunc(leaderCtx, cancel)
	defer outlastLeader()
	stream, err := pb.NewClusterServiceClient(conn).Backup(out, &pb.BackupRequest{})
	for err == nil {
		var part *pb.BackupResponse
		if part, err = stream.Recv(); err != nil {
			break
		}
		outlastLeader() // the leader has taken its snapshot
		if _, err := to.Write(part.GetChunk()); err != nil {
			return true, err
		}
	}
	switch {
	case errors.Is(err, io.EOF):
		return true, nil
	case reasonOf(err) != "":
		return true, err
	case ctx.Err() != nil:
		return false, ctx.Err()
	}
	return false, errResponseLost
}
