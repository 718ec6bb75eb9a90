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
	isFinal atomic.Bool // workers no longer leave, and all have the whole list

	mu      sync.Mutex
	running map[*client.Lock]dividedWork
}

type dividedWork struct{ host, item string }

// divide joins the group again and again, with random settings and a list that may lack items.
func (w *world) divide(r *rand.Rand, u user) {
	d := &w.division
	for sleep(w.ctx, between(r, 0, 2*time.Second)) {
		partial, drain := dividedItems[r.IntN(3):], between(r, 0, time.Second)
		items := func(context.Context) ([]string, error) {
			if d.isFinal.Load() {
				return dividedItems, nil
			}
			return partial, nil
		}
		ctx, leave := context.WithCancel(w.ctx)
		timer := time.AfterFunc(between(r, 10*time.Second, 2*time.Minute), func() {
			if !d.isFinal.Load() {
				leave()
			}
		})
		err := u.Divide(ctx, "group", items, func(ctx context.Context, item string, l *client.Lock) error {
			w.beginItem(l, dividedWork{u.host, item})
			<-ctx.Done()
			time.Sleep(drain)
			d.mu.Lock()
			defer d.mu.Unlock()
			delete(d.running, l)
			return nil
		}, client.TTL(pick(r, ttls[:2]...)), client.MaxDoubt(pick(r, 0, time.Minute)))
		if ctx.Err() == nil {
			w.failf("DIVIDE: %s gave up: %v", u.host, err)
		}
		timer.Stop()
		leave()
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
	for deadline := w.now() + recoveryTime; w.now() < deadline && w.divisionProblem() != "" && !w.failed(); {
		w.advance(500 * time.Millisecond)
	}
	if problem := w.divisionProblem(); problem != "" && !w.failed() {
		locks, _, _ := w.operator.ListAll(w.ctx, "group/")
		for _, lock := range locks {
			w.notef("%s has the holders %+v and the waiters %+v", lock.Name, lock.Holders, lock.Waiters)
		}
		w.failf("DIVIDE: %s", problem)
	}
}

func (w *world) divisionProblem() string {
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
	if sorted := slices.Sorted(maps.Values(loads)); !slices.Equal(sorted, []int{2, 2, 3}) {
		return fmt.Sprintf("the loads are %v", loads)
	}
	return ""
}
