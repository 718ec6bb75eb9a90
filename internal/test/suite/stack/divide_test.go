package stack

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/client"
)

var dividedItems = []string{"a", "b", "c", "d", "e", "f", "g"}

// division is the part of the workload in which three workers share dividedItems.
type division struct {
	isFinal   atomic.Bool // workers no longer leave, and all have the whole list
	retireOne func()      // makes a worker leave for good

	mu      sync.Mutex
	running map[*client.Lock]dividedWork
}

type dividedWork struct{ host, item string }

// supervise starts a worker again and again. Each process but the last ends in a crash, and the last one leaves and rejoins.
func (w *world) supervise(ctx context.Context, r *rand.Rand, processes []user) {
	ttl := pick(r, ttls[:2]...)
	for sleep(ctx, between(r, 0, 2*time.Second)) {
		crashes, lifetime := len(processes) > 1, between(r, 10*time.Second, 2*time.Minute)
		if crashes {
			lifetime = between(r, time.Second, 20*time.Second)
		}
		leave := w.startWorker(r, processes[0], ttl)
		if sleep(ctx, lifetime) && w.division.isFinal.Load() {
			<-ctx.Done()
		}
		if crashes && ctx.Err() == nil {
			processes[0].sockets.Kill()
			processes = processes[1:]
			w.tasks.Go(leave)
			continue
		}
		leave()
	}
}

// startWorker joins the group with random settings and a list that may lack items. leave waits until Divide has returned.
func (w *world) startWorker(r *rand.Rand, u user, ttl time.Duration) (leave func()) {
	d := &w.division
	partial, drain, maxDoubt := dividedItems[r.IntN(3):], between(r, 0, time.Second), pick(r, 0, time.Minute)
	items := func(context.Context) ([]string, error) {
		if d.isFinal.Load() {
			return dividedItems, nil
		}
		return partial, nil
	}
	ctx, cancel := context.WithCancel(w.ctx)
	var dividing sync.WaitGroup
	dividing.Go(func() {
		err := u.Divide(ctx, "group", items, func(ctx context.Context, item string, l *client.Lock) error {
			w.beginItem(l, dividedWork{u.host, item})
			<-ctx.Done()
			time.Sleep(drain)
			d.mu.Lock()
			defer d.mu.Unlock()
			delete(d.running, l)
			return nil
		}, client.TTL(ttl), client.MaxDoubt(maxDoubt))
		if ctx.Err() == nil {
			w.failf("DIVIDE: %s gave up: %v", u.host, err)
		}
	})
	return func() {
		cancel()
		dividing.Wait()
	}
}

// beginItem fails if another worker is still certain that it holds the item.
func (w *world) beginItem(l *client.Lock, work dividedWork) {
	d := &w.division
	d.mu.Lock()
	defer d.mu.Unlock()
	for other, theirs := range d.running {
		if theirs.item == work.item && other.Err() == nil && l.Err() == nil {
			w.failf("SAFETY: %s starts item %s while %s holds it", work.host, work.item, theirs.host)
		}
	}
	if d.running == nil {
		d.running = make(map[*client.Lock]dividedWork)
	}
	d.running[l] = work
}

// checkDivision waits until every item has exactly one worker and the shares are even. Call it after the faults have ended.
func (w *world) checkDivision() {
	w.division.isFinal.Store(true)
	problem := func() string { return w.divisionProblem(3) }
	for deadline := w.now() + recoveryTime; w.now() < deadline && problem() != "" && !w.failed(); {
		w.advance(500 * time.Millisecond)
	}
	w.reportDivision(problem())
}

// checkCrashLoop checks that the healthy workers run all items while another keeps crashing, also after one of them has left.
func (w *world) checkCrashLoop() {
	w.advance(6 * time.Second) // the shares may have been even by chance, before the last leave or the last change of a list
	w.checkDivision()
	lifetime := between(w.rand, ttls[0]/10, ttls[0]*2/5)
	live := func(healthy int) (problem string) {
		u := w.connect("crasher", w.members[0])
		leave := w.startWorker(w.rand, u, ttls[0])
		w.advance(lifetime)
		problem = w.divisionProblem(healthy)
		u.sockets.Kill()
		w.tasks.Go(leave)
		return problem
	}
	for range 3 {
		w.reportDivision(live(3))
	}
	w.division.retireOne()
	problem := live(2)
	for deadline := w.now() + 2*recoveryTime; w.now() < deadline && problem != "" && !w.failed(); {
		problem = live(2)
	}
	w.reportDivision(problem)
}

func (w *world) reportDivision(problem string) {
	if problem != "" && !w.failed() {
		locks, _, _ := w.operator.ListAll(w.ctx, "group/")
		for _, lock := range locks {
			w.notef("%s has the holders %+v and the waiters %+v", lock.Name, lock.Holders, lock.Waiters)
		}
		w.failf("DIVIDE: %s", problem)
	}
}

// divisionProblem returns "" if that many workers run all items. Only three must have even shares, because a crashing one distorts the quotas.
func (w *world) divisionProblem(healthy int) string {
	d := &w.division
	d.mu.Lock()
	defer d.mu.Unlock()
	workers, loads := make(map[string][]string), make(map[string]int)
	for l, work := range d.running {
		if err := l.Err(); err != nil {
			return fmt.Sprintf("%s still runs item %s: %v", work.host, work.item, err)
		}
		workers[work.item] = append(workers[work.item], work.host)
		loads[work.host]++
	}
	for _, item := range dividedItems {
		if len(workers[item]) != 1 {
			return fmt.Sprintf("item %s has the workers %v", item, workers[item])
		}
	}
	isUneven := healthy == 3 && !slices.Equal(slices.Sorted(maps.Values(loads)), []int{2, 2, 3})
	if isUneven || len(loads) != healthy || loads["crasher"] > 0 {
		return fmt.Sprintf("the loads are %v", loads)
	}
	return ""
}
