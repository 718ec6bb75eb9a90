package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// lateContext makes the first sleeps end late, as in a process that is short of CPU.
type lateContext struct {
	context.Context
	lateSleeps int
}

func (c *lateContext) Done() <-chan struct{} {
	if c.lateSleeps > 0 {
		c.lateSleeps--
		time.Sleep(time.Second)
	}
	return nil
}

func TestLateTicksDoNotCountAsSilence(t *testing.T) {
	const tick = 250 * time.Millisecond
	for lateSleeps, want := range map[int]time.Duration{0: tick, 2: 2*time.Second + tick, 100: 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cs := &connections{env: &env{ctx: &lateContext{t.Context(), lateSleeps}}}
			began := time.Now()
			if !cs.awaitTick(tick) || time.Since(began) != want {
				t.Errorf("a tick with %d late sleeps took %v, want %v", lateSleeps, time.Since(began), want)
			}
		})
	}
}
