package lease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/lease/machine"
)

func benchManager(b *testing.B, commands ...machine.Command) *Manager {
	store := NewStore(0)
	store.Apply(machine.Batch{Commands: commands})
	log := NewMemoryLog(store)
	m, err := New(Config{Clock: clockwork.NewRealClock(), Log: log, Store: store})
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	<-m.Ready()
	b.Cleanup(func() {
		cancel()
		<-ended
		log.Close()
	})
	return m
}

// BenchmarkAcquireRelease measures a grant and its release on the memory log, with 64 callers
// that each use their own lock.
func BenchmarkAcquireRelease(b *testing.B) {
	m := benchManager(b)
	ctx := context.Background()
	var callers atomic.Uint64
	b.SetParallelism(32)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		names := []string{fmt.Sprint("lock", callers.Add(1))}
		for pb.Next() {
			g, err := m.Acquire(ctx, AcquireRequest{Names: names, TTL: time.Minute})
			if err == nil {
				err = m.Release(ctx, ReleaseRequest{Lease: g.Lease, Name: names[0], Token: g.Token})
			}
			if err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// BenchmarkPort measures a grant and its release through a Port, on the memory log.
func BenchmarkPort(b *testing.B) {
	for _, workers := range []int{1, 64} {
		b.Run(fmt.Sprint(workers), func(b *testing.B) {
			p := benchManager(b).NewPort(1000, NewShare(1000, 1000))
			defer p.Close(false)
			by := Caller{Principal: machine.Anonymous, Force: superuser.Force}
			acquires, releases := make([]AcquireRequest, workers), make([]ReleaseRequest, workers)
			for i := range acquires {
				acquires[i] = AcquireRequest{Caller: by, Names: []string{fmt.Sprint("lock", i)}, TTL: time.Minute, Wait: WaitForever, Attempt: 1}
			}
			var replies []Reply
			round := func(op func(i int) Operation) {
				batch := p.Batch(workers)
				for i := range workers {
					batch.Add(uint64(i), op(i))
				}
				p.Submit(batch)
				for open := workers; open > 0; open -= len(replies) {
					<-p.Ready()
					replies, _ = p.Take(replies, nil)
					for i := range replies {
						if r := &replies[i]; r.Err != nil {
							b.Fatal(r.Err)
						} else if r.Hold != nil {
							releases[r.Tag] = ReleaseRequest{Caller: by, Lease: r.Hold.Lease, Token: r.Hold.Token}
						}
					}
					p.Sent(replies)
				}
			}
			b.ReportAllocs()
			b.ResetTimer()
			for done := 0; done < b.N; done += workers {
				round(func(i int) Operation {
					acquires[i].Request = RequestID(rand.Uint64N(1<<62) + 1)
					return &acquires[i]
				})
				round(func(i int) Operation { return &releases[i] })
			}
		})
	}
}

// BenchmarkKeepAlive renews one of a million leases per message, as a million
// clients would.
func BenchmarkKeepAlive(b *testing.B) {
	commands := make([]machine.Command, 1_000_000)
	for i := range commands {
		commands[i] = &machine.GrantLease{TTL: machine.Duration(time.Hour)}
	}
	m := benchManager(b, commands...)
	ctx := context.Background()
	var n atomic.Uint64
	b.SetParallelism(32)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			id := ID(n.Add(7919)%1_000_000 + 1)
			if list, err := m.KeepAlive(ctx, []ID{id}); err != nil || list[0].Err != nil {
				b.Error(err, list)
				return
			}
		}
	})
}

// BenchmarkLead measures becoming leader with a million leases, and reports the manager's
// memory use per lease.
func BenchmarkLead(b *testing.B) {
	const n = 1_000_000
	commands := make([]machine.Command, n)
	for i := range commands {
		commands[i] = &machine.GrantLease{TTL: machine.Duration(time.Hour)}
	}
	store := NewStore(0)
	store.Apply(machine.Batch{Commands: commands})
	log := NewMemoryLog(store)
	defer log.Close()
	m, err := New(Config{Clock: clockwork.NewRealClock(), Log: log, Store: store})
	if err != nil {
		b.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	l, term := newLoop(m), uint64(0)
	for b.Loop() {
		term++
		l.changeLeadership(Leadership{Leader: true, Term: term})
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/n, "B/lease")
	runtime.KeepAlive(l)
}
