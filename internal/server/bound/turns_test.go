package bound

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/test/kit/turntest"
)

func wantIdle(t *testing.T, q *Turns) {
	t.Helper()
	synctest.Wait()
	q.mu.Lock()
	running := q.running
	q.mu.Unlock()
	if waiting := q.Waiting(); running != 0 || waiting != 0 {
		t.Errorf("%d turns are running and %d are waiting, want none", running, waiting)
	}
}

func TestOrderOfTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Turns
		for _, c := range []struct{ leaving, want []int }{
			{nil, []int{0, 1, 2, 3, 4, 5}},
			{[]int{2}, []int{5, 0, 1, 3, 4}},
			{[]int{0, 5}, []int{4, 3, 1, 2}},
			{[]int{0, 1, 2, 3, 4, 5}, nil},
			{nil, []int{0, 1, 2, 3, 4, 5}}, // the last crowd is forgotten
		} {
			ends := turntest.Occupy(t, &q)
			var served []int
			var giveUp []func()
			for i := range 6 {
				ctx, cancel := context.WithCancel(t.Context())
				giveUp = append(giveUp, cancel)
				go func() {
					if end, err := q.Take(ctx); err == nil {
						served = append(served, i)
						end()
					}
				}()
				synctest.Wait()
			}
			for _, i := range c.leaving {
				giveUp[i]()
			}
			synctest.Wait()
			if got := q.Waiting(); got != len(c.want) {
				t.Errorf("after %v have left, Waiting = %d, want %d", c.leaving, got, len(c.want))
			}
			for _, end := range ends { // the first free CPU serves them all
				end()
				synctest.Wait()
			}
			if !slices.Equal(served, c.want) {
				t.Errorf("after %v have left, the order is %v, want %v", c.leaving, served, c.want)
			}
			wantIdle(t, &q)
		}
	})
}

func TestNewestFurtherTurnGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Turns
		ends := turntest.Occupy(t, &q)
		first, older, newer := q.join(&q.first), q.join(&q.further), q.join(&q.further)
		ends[0]()
		for i, next := range []*turn{newer, older, first} {
			if !next.hasBegun() {
				t.Fatalf("turn %d has not begun", i)
			}
			q.leave(next)
		}
	})
}

func TestReadyWorkPrecedesTurns(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for name, take := range map[string]func(*Turns){
		"Take": func(q *Turns) {
			end, _ := q.Take(t.Context())
			end()
		},
		"Admit": func(q *Turns) {
			conn, _ := connect(t)
			q.Admit(conn)
		},
	} {
		var q Turns
		var served, servedEarlier atomic.Int64
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				take(&q)
				served.Add(1)
			})
			if i == 50 {
				all.Go(func() { servedEarlier.Store(served.Load()) })
			}
		}
		all.Wait()
		if n := servedEarlier.Load(); n > 10 { // Go's scheduler lets one of every 61 goroutines jump ahead
			t.Errorf("%s: %d turns preceded work that was ready", name, n)
		}
	}
}
