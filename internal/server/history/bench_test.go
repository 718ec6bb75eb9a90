package history

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

var (
	holds     = flag.Int("holds", 100_000, "the number of holds in BenchmarkQuery")
	lockCount = flag.Int("locks", 10_000, "the number of lock names in BenchmarkQuery")
	busyEvery = flag.Int("busy-every", 100, "every nth hold in BenchmarkQuery is on the busy lock")
)

// BenchmarkQuery records one day of holds on many locks, one of which is busy, and reads them.
func BenchmarkQuery(b *testing.B) {
	const day = int64(24 * time.Hour)
	h, began, random := New(), now()-day, rand.New(rand.NewPCG(1, 1))
	h.Start(Config{
		Path: filepath.Join(b.TempDir(), "history.db"), MaxAge: 168 * time.Hour, MaxBytes: 1 << 40,
		Clock: clockwork.NewRealClock(), Logger: zap.NewNop(), DiskSpace: func() (uint64, uint64) { return 0, 0 },
	}, func() { b.Error("the history has a gap") })
	defer h.Close(b.Context())
	var events []machine.Event
	for i := range *holds {
		name, stamp := numbered(random.IntN(*lockCount)), began+day/int64(*holds)*int64(i)
		if i%*busyEvery == 0 {
			name = "busy"
		}
		token := fence.Token(i + 1)
		e := machine.Event{
			Revision: uint64(2*i + 1), Kind: machine.EventGranted, Mode: machine.Exclusive, Lease: machine.LeaseID(token), Token: token, Stamp: stamp,
			Owner: fmt.Sprintf("billing-%d:4711", random.IntN(20)), Principal: "cert:billing", Locks: []machine.HeldLock{{Name: name, Floor: token}},
		}
		end := e
		end.Revision, end.Kind, end.Cause, end.ByPrincipal, end.Stamp = e.Revision+1, machine.EventHoldEnded, machine.EndReleased, e.Principal, stamp+5e6
		if events = append(events, e, end); len(events) == 1<<16 || i == *holds-1 {
			for h.Applied(events); !h.progress.Load().covers(end.Revision) && !b.Failed(); {
				h.catchUp(b.Context())
			}
			events = nil
		}
	}
	for _, c := range []struct {
		name string
		Query
	}{
		{"one lock's day", Query{Name: "orders/42", Since: began, Until: forever}},
		{"a busy lock's day", Query{Name: "busy", Since: began, Until: forever}},
		{"all locks at noon", Query{Since: began + day/2 + 1, Until: began + day/2 + 1, Instant: true}},
		{"a search without a match", Query{Contains: "none", Filter: Locks, Since: began, Until: forever}},
		{"a search for a busy lock", Query{Contains: "usy", Filter: Locks, Since: began, Until: forever}},
	} {
		b.Run(c.name, func(b *testing.B) {
			entries := 0
			for b.Loop() {
				q := c.Query
				q.Limit = 1000
				for entries = 0; ; {
					page, err := h.Query(b.Context(), q)
					if err != nil {
						b.Fatal(err)
					}
					if entries += len(page.Entries); !page.More {
						break
					}
					q.Continue(page.Token(q.Limit))
				}
			}
			b.ReportMetric(float64(entries), "entries")
			b.ReportMetric(float64(h.Status().Bytes)/float64(*holds), "file-bytes/hold")
		})
	}
}
