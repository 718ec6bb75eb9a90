package output

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Progress counts the bytes that are written to it, for the status line of a long operation.
type Progress struct {
	bytes   atomic.Int64
	stop    context.CancelFunc
	updates sync.WaitGroup
}

// StartProgress shows what is being done, the bytes so far and the time taken, once a second and only on a terminal. Call Stop before any other output.
func StartProgress(doing string) *Progress {
	ctx, stop := context.WithCancel(context.Background())
	p := &Progress{stop: stop}
	p.updates.Go(func() {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		for seconds := 1; ; seconds++ {
			select {
			case <-ctx.Done():
				if seconds > 1 {
					EraseStatus()
				}
				return
			case <-ticker.C:
				ShowStatus(ctx, p.describe(doing, time.Duration(seconds)*time.Second))
			}
		}
	})
	return p
}

func (p *Progress) describe(doing string, took time.Duration) string {
	if bytes := p.bytes.Load(); bytes > 0 {
		return fmt.Sprintf("%s: %s in %s", doing, Size(uint64(bytes)), Duration(took))
	}
	return fmt.Sprintf("%s for %s", doing, Duration(took))
}

// Write implements io.Writer.
func (p *Progress) Write(data []byte) (int, error) {
	p.bytes.Add(int64(len(data)))
	return len(data), nil
}

// Stop erases the status line.
func (p *Progress) Stop() {
	p.stop()
	p.updates.Wait()
}
