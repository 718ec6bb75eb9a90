package client

import (
	"fmt"
	"strings"
	"time"
)

// timeoutMessage rewrites the server's WAIT_TIMEOUT message, which has only the last attempt's time and
// names no holder. It keeps the closures, which follow a semicolon.
func timeoutMessage(waited time.Duration, e *Error) string {
	message := fmt.Sprintf("not acquired within %v", waited.Round(time.Millisecond))
	if len(e.Obstacles) > 0 && !e.Obstacles[0].isOnlyClosed() {
		o := &e.Obstacles[0]
		message += fmt.Sprintf(": lock %q is not free: %s", o.Name, o.describe())
	}
	if _, closures, ok := strings.Cut(e.Message, "; "); ok {
		message += "; " + closures
	}
	return message
}

func (o *Obstacle) isOnlyClosed() bool {
	return o.HolderCount == 0 && len(o.Closures) > 0
}

// describe says what blocks a lock, in the words that the server uses for LOCK_HELD.
func (o *Obstacle) describe() string {
	switch {
	case len(o.Holders) > 0:
		text := "held"
		if owner := o.Holders[0].Owner; owner != "" {
			text += " by " + owner
		}
		text += fmt.Sprintf(" with token %d", o.Holders[0].Token)
		if o.HolderCount > 1 {
			text += fmt.Sprintf(" (1 of %d holders)", o.HolderCount)
		}
		return text
	case o.HolderCount > 0:
		return "held by a client that you may not see"
	case o.MinHoldRemaining > 0:
		return "it is closed"
	case o.DelayRemaining > 0:
		return "its lock-delay has not ended"
	}
	return "other waiters are ahead in the queue"
}
