package bound

import (
	"context"
	"errors"
	"net"
	"time"
)

const (
	// maxReadAhead is about how much a waiting client may send before the server stops reading.
	maxReadAhead = 4 << 10
	// maxUnwatched limits its wait from then on, because the server can no longer see that the connection has ended.
	maxUnwatched = time.Second
)

var errUnwatched = errors.New("the server is busy, and the client has sent too much to keep waiting")

// watchedConn reads ahead while it waits for a turn, because only a read reveals that a client has hung up.
// Calls of await and Read must not overlap.
type watchedConn struct {
	net.Conn
	ahead   []byte
	pending chan readResult // nil unless a read is under way; it ends with the connection
}

type readResult struct {
	data []byte
	err  error
}

// await returns nil once a turn has begun, unless the connection or ctx has ended.
func (c *watchedConn) await(ctx context.Context, t *turn) error {
	var unwatched <-chan time.Time
	for !t.hasBegun() {
		if len(c.ahead) < maxReadAhead {
			c.readAhead()
		} else {
			unwatched = time.After(maxUnwatched) // the network runs on the real clock
		}
		select {
		case <-t.begun:
		case r := <-c.pending:
			if err := c.keep(r); err != nil {
				return err
			}
		case <-unwatched:
			return errUnwatched
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	yield()
	select {
	case r := <-c.pending:
		if err := c.keep(r); err != nil {
			return err
		}
	default:
	}
	return ctx.Err()
}

// readAhead starts a read, unless one is under way.
func (c *watchedConn) readAhead() {
	if c.pending != nil {
		return
	}
	result := make(chan readResult, 1)
	c.pending = result
	go func() {
		data := make([]byte, 512)
		n, err := c.Conn.Read(data)
		result <- readResult{data[:n], err}
	}()
}

func (c *watchedConn) keep(r readResult) error {
	c.pending = nil
	c.ahead = append(c.ahead, r.data...)
	return r.err
}

// Read implements net.Conn.
func (c *watchedConn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 && c.pending != nil {
		err := c.keep(<-c.pending)
		if err != nil && len(c.ahead) == 0 {
			return 0, err
		}
	}
	if len(c.ahead) == 0 {
		c.ahead = nil
		return c.Conn.Read(p)
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}
