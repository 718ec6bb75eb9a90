package history

import (
	"context"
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

var holds = flag.Int("holds", 100_000, "the number of holds in each benchmark")

// BenchmarkQuery records one day of holds on 10,000 locks, and reads them. Every hundredth hold is
// on one busy lock.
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
		name, stamp := numbered(random.IntN(10_000)), began+day/int64(*holds)*int64(i)
		if i%100 == 0 {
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
					q.Continue(page.Token(len(page.Entries)))
				}
			}
			b.ReportMetric(float64(entries), "entries")
			b.ReportMetric(float64(h.Status().Bytes)/float64(*holds), "file-bytes/hold")
		})
	}
}

// BenchmarkSearch measures the searches that have to read every entry.
func BenchmarkSearch(b *testing.B) {
	for _, c := range []struct {
		name string
		lock func(batch, i int) string
	}{
		{"distinct names", func(batch, i int) string { return fmt.Sprintf("orders/%05d-%d", i, batch) }},
		{"one lock", func(int, int) string { return "orders/00000-0" }},
	} {
		b.Run(c.name, func(b *testing.B) {
			h := historyWithHolds(b, c.lock)
			for b.Loop() {
				q, found := Query{Contains: "S/00000-0", Filter: Locks, Until: forever, Limit: 100}, 0
				for more := true; more; {
					page, err := h.Query(b.Context(), q)
					if err != nil {
						b.Fatal(err)
					}
					found += len(page.Entries)
					more = page.More && q.Continue(page.Token(len(page.Entries)))
				}
				if found != 1 {
					b.Fatalf("search = %d entries, want 1", found)
				}
			}
		})
	}
}

// historyWithHolds writes entries directly, which is much faster than recording their events.
func historyWithHolds(b *testing.B, lock func(batch, i int) string) *History {
	const batchSize = 20_000
	f := file{cfg: Config{
		Path: filepath.Join(b.TempDir(), "history.db"), MaxAge: 168 * time.Hour, MaxBytes: 1 << 40,
		Clock: clockwork.NewRealClock(), Logger: zap.NewNop(), DiskSpace: func() (uint64, uint64) { return 0, 0 },
	}}
	err := f.open()
	e := Entry{Holder: Holder{Owner: "billing-1:4711", Principal: "cert:billing"}, Cause: machine.EndReleased, End: now() + int64(time.Hour)}
	for batch := 0; batch < *holds/batchSize && err == nil; batch++ {
		err = f.update(func(t *txn) (err error) {
			for i := 0; i < batchSize && err == nil; i++ {
				e.Name, e.Token, e.Start, e.Granted, e.End = lock(batch, i), e.Token+1, e.End, e.End, e.End+1
				err = t.putEnded(&e)
			}
			return err
		})
	}
	if err != nil {
		b.Fatal(err)
	}
	f.close()
	h := New()
	h.Start(f.cfg, func() {})
	b.Cleanup(func() { h.Close(context.Background()) })
	return h
}
