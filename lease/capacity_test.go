package lease

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/lease/machine"
)

const testStateBytes = 1 << 20

func withStateLimit(t *testing.T, fn func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Log: NewMemoryLog(store), Store: store, Bounds: Bounds{MaxStateBytes: testStateBytes}})
		defer r.stop()
		fn(t, r)
	})
}

func isOutOfMemory(err error) bool {
	e, ok := errors.AsType[*ExhaustedError](err)
	return ok && e.What == "MiB of state in memory"
}

func (r *rig) mustDo(op Operation) Reply {
	r.t.Helper()
	reply, err := r.Do(context.Background(), op)
	if err != nil {
		r.t.Fatalf("%T: %v", op, err)
	}
	return reply
}

func metadataOfSize(size int) []machine.Meta {
	return []machine.Meta{{Key: "k", Value: strings.Repeat("x", size)}}
}

func TestStateLimitRefusesOnlyGrowth(t *testing.T) {
	withStateLimit(t, func(t *testing.T, r *rig) {
		grant := &GrantLeaseRequest{Request: 1, TTL: time.Hour}
		acquire := &AcquireRequest{Request: 2, Names: []string{"a"}, TTL: time.Hour}
		id, hold := r.mustDo(grant).Lease, *r.mustDo(acquire).Hold
		underLease := &AcquireRequest{Lease: id, Request: 1, Names: []string{"b"}, Metadata: metadataOfSize(100)}
		other := r.mustDo(underLease).Hold.Token
		revision := r.mustDo(&SetMetadataRequest{Name: "a", Token: hold.Token, Metadata: metadataOfSize(100)}).Revision

		var err error
		for i := 0; err == nil && i < testStateBytes/100; i++ {
			_, err = r.Do(t.Context(), &DeclareRequest{Name: fmt.Sprint(i)})
		}
		if used := r.StateBytes(); !isOutOfMemory(err) || used > testStateBytes || used < testStateBytes-1000 {
			t.Fatalf("the leak ended at %d bytes with %v, want a refusal just below %d", used, err, testStateBytes)
		}
		for _, op := range []Operation{
			&GrantLeaseRequest{TTL: time.Hour},
			&AcquireRequest{Names: []string{"c"}, TTL: time.Hour},
			&AcquireRequest{Lease: id, Request: 2, Names: []string{"a"}, Wait: time.Second},
			&SetMetadataRequest{Name: "a", Token: hold.Token, Metadata: metadataOfSize(101), Replaces: revision},
			&SetMetadataRequest{Name: "b", Token: other, Metadata: metadataOfSize(100)},
		} {
			if _, err := r.Do(t.Context(), op); !isOutOfMemory(err) {
				t.Errorf("%+v at the limit: got %v, want a refusal", op, err)
			}
		}
		for _, op := range []Operation{
			grant, acquire, underLease,
			&KeepAliveRequest{Leases: []ID{id}},
			&SetMetadataRequest{Name: "a", Token: hold.Token, Metadata: metadataOfSize(100), Replaces: revision},
			&ReleaseRequest{Name: "a", Token: hold.Token},
			&RevokeLeaseRequest{Lease: id},
			&AcquireRequest{Names: []string{"c"}, TTL: time.Hour}, // there is room again
		} {
			r.mustDo(op)
		}
	})
}

// TestStateLimitCountsCommandsInFlight submits more than fits before any of it is applied.
func TestStateLimitCountsCommandsInFlight(t *testing.T) {
	withStateLimit(t, func(t *testing.T, r *rig) {
		resume := make(chan struct{})
		go r.inspect(t.Context(), func(*loop) { <-resume })
		synctest.Wait()
		for range 2 * testStateBytes / 4000 {
			go r.Do(t.Context(), &GrantLeaseRequest{TTL: time.Hour, Metadata: metadataOfSize(4000)})
		}
		synctest.Wait()
		close(resume)
		synctest.Wait()
		if used := r.StateBytes(); used > testStateBytes || used < testStateBytes*3/4 {
			t.Errorf("state = %d bytes, want a little less than %d", used, testStateBytes)
		}
	})
}

func TestStateLimitCountsWaitingCalls(t *testing.T) {
	withStateLimit(t, func(t *testing.T, r *rig) {
		r.mustDo(&AcquireRequest{Names: []string{"a"}, TTL: time.Hour})
		before := r.StateBytes()
		ctx, cancel := context.WithCancel(t.Context())
		for range 2 * testStateBytes / unaryCallBytes {
			go r.Do(ctx, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour, Wait: WaitForever})
			synctest.Wait()
		}
		if waiters, used := r.Status().Waiters, r.StateBytes(); waiters > testStateBytes/unaryCallBytes || used < testStateBytes*9/10 {
			t.Errorf("%d waiters use %d bytes, want at most %d that fill the limit", waiters, used, testStateBytes/unaryCallBytes)
		}
		cancel()
		synctest.Wait()
		if used := r.StateBytes(); used != before {
			t.Errorf("state after the waits = %d bytes, want %d", used, before)
		}
	})
}
