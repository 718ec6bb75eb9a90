package limits

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// turns keeps heavy clients from starving light ones.
//
// Go polls the network only when it has run out of runnable goroutines, or every 10 ms.
// During a flood, a light client would wait that long at each step of each request. So
// while a light client is active, a heavy one does TurnSize units of work and then waits
// for a turn. The next turn comes when the runtime has polled the network, which turns
// observes through a pipe.
type turns struct {
	next      chan struct{}
	lastLight atomic.Int64 // when a light client last started a request, in Unix nanoseconds
}

// TurnSize is the number of calls or operations that a heavy client starts in one turn.
const TurnSize = 16

const (
	// A client is heavy for heavyFor after it has had more than lightRequests in flight.
	lightRequests = 4
	heavyFor      = 50 * time.Millisecond
	// lightFor is how long after its last request a light client counts as active.
	lightFor = 200 * time.Millisecond
	// maxTurn limits a turn while the CPUs stay busy, and maxWait limits the wait for a turn.
	maxTurn = 20 * time.Millisecond
	maxWait = time.Second
)

func newTurns() *turns { return &turns{next: make(chan struct{})} }

// run grants turns until done is closed. After that, or without a pipe, no client waits for a turn.
func (t *turns) run(done <-chan struct{}) {
	defer close(t.next)
	polled, wake, err := os.Pipe()
	if err != nil {
		return
	}
	defer polled.Close()
	defer wake.Close()
	var writes sync.WaitGroup
	defer writes.Wait()
	for b, written := make([]byte, 1), false; ; {
		select {
		case t.next <- struct{}{}:
		case <-done:
			return
		}
		if !written { // from another goroutine, so that the read below has to wait for the poller
			writes.Go(func() { wake.Write([]byte{0}) })
		}
		polled.SetReadDeadline(time.Now().Add(maxTurn))
		_, err := polled.Read(b)
		written = err != nil
	}
}

// pacer makes one connection take turns.
type pacer struct {
	turns     *turns
	lastHeavy atomic.Int64 // when it last had many requests in flight, in Unix nanoseconds
	light     atomic.Bool
	work      atomic.Int64 // since its last turn
}

// Started reports that the client has started requests, and now has inFlight of them.
func (p *pacer) Started(inFlight int) {
	now := time.Now().UnixNano()
	if inFlight > lightRequests {
		p.lastHeavy.Store(now)
	}
	light := now-p.lastHeavy.Load() > int64(heavyFor)
	if p.light.Store(light); light {
		p.turns.lastLight.Store(now)
	}
}

// Paced reports whether the client has to take turns now.
func (p *pacer) Paced() bool {
	return !p.light.Load() && time.Now().UnixNano()-p.turns.lastLight.Load() < int64(lightFor)
}

// Pace counts units of work for the client, where a unit costs about as much as a call. After
// TurnSize units it lets other goroutines run.
func (p *pacer) Pace(units int) {
	if units == 0 || p.work.Add(int64(units)) < TurnSize {
		return
	}
	p.work.Store(0)
	if !p.Paced() {
		runtime.Gosched()
		return
	}
	late := time.NewTimer(maxWait)
	defer late.Stop()
	select {
	case <-p.turns.next:
	case <-late.C:
	}
}
