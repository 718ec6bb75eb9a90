package client

import "time"

// WithTimeline replaces the lease clock, which counts time spent suspended.
func WithTimeline(now func() time.Duration) Option {
	return func(c *Client) { c.now = now }
}

// Unsettled returns the number of pending cleanup tasks.
func Unsettled(c *Client) int {
	c.cleanup.mu.Lock()
	defer c.cleanup.mu.Unlock()
	return len(c.cleanup.tasks)
}
