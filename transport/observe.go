package transport

import (
	"time"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Observer receives metrics. Its methods may be called from any goroutine, and must not block.
type Observer interface {
	// Answered reports that n requests each took a time from arrival to response. Operations
	// on a stream count under the equivalent unary method. Calls that may wait for a lock,
	// and operations that did, are not reported.
	Answered(method string, took time.Duration, n int)
	// Operated reports that n operations of a kind were answered on a stream.
	Operated(operation string, n int)
	// BackedUp reports that a complete backup was sent.
	BackedUp()
}

type unobserved struct{}

func (unobserved) Answered(string, time.Duration, int) {}
func (unobserved) Operated(string, int)                {}
func (unobserved) BackedUp()                           {}

// carried are the operations of streams, as the API names them, each with the method
// that does the same. What is refused before it is tried has none.
var carried = [...]struct{ name, method string }{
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

// observeReplies reports replies, with one call for each run that took equally long. There may
// be thousands, and those of one message mostly do.
func observeReplies(to Observer, replies []lease.Reply) {
	var all [len(carried)]struct {
		answered, alike int
		took            time.Duration // of those alike
	}
	for i := range replies {
		r := &replies[i]
		if int(r.Op) >= len(all) || carried[r.Op].name == "" {
			continue
		}
		of := &all[r.Op]
		of.answered++
		if r.Waited {
			continue
		}
		if r.Took != of.took && of.alike > 0 {
			to.Answered(carried[r.Op].method, of.took, of.alike)
			of.alike = 0
		}
		of.took = r.Took
		of.alike++
	}
	for op, of := range all {
		if of.alike > 0 {
			to.Answered(carried[op].method, of.took, of.alike)
		}
		if of.answered > 0 {
			to.Operated(carried[op].name, of.answered)
		}
	}
}
