package client

import "time"

// WithTimeline replaces the clock that counts a machine's sleep.
func WithTimeline(now func() time.Duration) Option {
	return func(c *Client) { c.now = now }
}

// Unsettled counts the cancels and releases that the server has not
// acknowledged yet.
func Unsettled(c *Client) int {
	c.cleanup.mu.Lock()
	defer c.cleanup.mu.Unlock()
	return len(c.cleanup.tasks)
}
