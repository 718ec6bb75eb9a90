package transport

import (
	"time"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Observer receives metrics. Its methods may be called from any goroutine, and must not block.
type Observer interface {
	// Answered reports the latency, from arrival to response, of n requests. Operations on a stream
	// count under the equivalent unary method. Unary calls that may wait for a lock, and stream
	// operations that did wait, are not reported. Neither is Contention.
	Answered(method string, took time.Duration, n int)
	// Operated reports that n operations of one kind completed on a stream.
	Operated(operation string, n int)
	// BackedUp reports that a complete backup was sent.
	BackedUp()
}

type nopObserver struct{}

func (nopObserver) Answered(string, time.Duration, int) {}
func (nopObserver) Operated(string, int)                {}
func (nopObserver) BackedUp()                           {}

// streamOps gives the API name and the equivalent unary method of each stream operation.
// Operations that are rejected before they are attempted have no entry.
var streamOps = [...]struct{ name, method string }{
	lease.OpAcquire:      {"acquire", pb.LockService_Acquire_FullMethodName},
	lease.OpRelease:      {"release", pb.LockService_Release_FullMethodName},
	lease.OpAbandon:      {"abandon", pb.LockService_Abandon_FullMethodName},
	lease.OpForceRelease: {"force_release", pb.LockService_ForceRelease_FullMethodName},
	lease.OpGrantLease:   {"grant", pb.LeaseService_Grant_FullMethodName},
	lease.OpRevokeLease:  {"revoke", pb.LeaseService_Revoke_FullMethodName},
	lease.OpKeepAlive:    {"keep_alive", pb.LeaseService_KeepAlive_FullMethodName},
	lease.OpCheckToken:   {"check_token", pb.LockService_CheckToken_FullMethodName},
	lease.OpSetMetadata:  {"set_metadata", pb.LockService_SetMetadata_FullMethodName},
	lease.OpRecall:       {"recall", pb.LockService_Recall_FullMethodName},
}

// observeReplies reports replies, with one call per run of equal latency. There may be
// thousands of replies, but those from one message usually have the same latency.
func observeReplies(to Observer, replies []lease.Reply) {
	var all [len(streamOps)]struct {
		answered, run int
		took          time.Duration // latency of the current run
	}
	for i := range replies {
		r := &replies[i]
		if int(r.Op) >= len(all) || streamOps[r.Op].name == "" {
			continue
		}
		of := &all[r.Op]
		of.answered++
		if r.Waited {
			continue
		}
		if r.Took != of.took && of.run > 0 {
			to.Answered(streamOps[r.Op].method, of.took, of.run)
			of.run = 0
		}
		of.took = r.Took
		of.run++
	}
	for op, of := range all {
		if of.run > 0 {
			to.Answered(streamOps[op].method, of.took, of.run)
		}
		if of.answered > 0 {
			to.Operated(streamOps[op].name, of.answered)
		}
	}
}
