package bench

import (
	"bufio"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
)

// unlockScript deletes a lock if it still has its holder's value.
const unlockScript = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

// redis acquires and releases locks with the single-instance algorithm from "Distributed Locks
// with Redis". As with the distlock server, workers share connections and their commands are
// batched.
func (b *bench) redis(ctx context.Context, address string) (operation, func(), error) {
	var conns []*redisConn
	done := func() {
		for _, c := range conns {
			c.close()
		}
	}
	var script string // the script's SHA-1
	for range b.Connections {
		c, err := b.dialRedis(ctx, address)
		if err == nil {
			conns = append(conns, c)
			script, err = c.do("SCRIPT", "LOAD", unlockScript)
		}
		if err != nil {
			done()
			return nil, nil, err
		}
	}
	ttl := strconv.FormatInt(client.DefaultTTL.Milliseconds(), 10)
	return func(ctx context.Context, worker int) error {
		c, name := conns[worker%len(conns)], b.lock(worker)
		value := strconv.FormatUint(uniqueID(), 36) + strconv.FormatUint(uniqueID(), 36)
		for {
			got, err := c.do("SET", name, value, "NX", "PX", ttl)
			if err != nil {
				return err
			}
			if got == "OK" {
				break
			}
			// The lock is held. Redis does not notify waiters, so retry after a random delay.
			select {
			case <-time.After(rand.N(redisDelay)):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		// Release even if ctx is done, so that no key is left behind.
		got, err := c.do("EVALSHA", script, "1", name, value)
		if err == nil && got != "1" {
			err = errors.New("a lock disappeared before it was released")
		}
		return err
	}, done, nil
}

// redisDelay is the maximum delay before retrying a held lock. Client libraries wait longer,
// which would only slow down handoffs.
const redisDelay = 10 * time.Millisecond

// fsyncLabel describes a Redis server's fsync policy, or returns "" if it is unknown.
func (b *bench) fsyncLabel(ctx context.Context, address string) string {
	c, err := b.dialRedis(ctx, address)
	if err != nil {
		return ""
	}
	defer c.close()
	log, err := c.do("CONFIG", "GET", "appendonly")
	if err != nil {
		return ""
	}
	switch how, _ := c.do("CONFIG", "GET", "appendfsync"); {
	case log == "appendonly no" || how == "appendfsync no":
		return ", no fsync"
	case how == "appendfsync always":
		return ", fsync always"
	case how == "appendfsync everysec":
		return ", fsync each second"
	}
	return ""
}

// redisConn is a connection shared by concurrent workers. Commands issued during a write are
// batched into the next one.
type redisConn struct {
	conn    net.Conn
	timeout time.Duration
	wake    chan struct{}
	pending chan chan redisReply // waiting callers, in command order
	loops   sync.WaitGroup

	mu  sync.Mutex // also keeps out and pending in the same order
	out []byte     // commands to write
}

type redisReply struct {
	text string
	err  error
}

// dialRedis opens a connection that supports up to b.Workers concurrent commands.
func (b *bench) dialRedis(ctx context.Context, address string) (*redisConn, error) {
	conn, err := b.dialPeer(ctx, address)
	if err != nil {
		return nil, err
	}
	c := &redisConn{conn: conn, timeout: b.Timeout, wake: make(chan struct{}, 1), pending: make(chan chan redisReply, b.Workers)}
	c.loops.Go(c.send)
	c.loops.Go(c.receive)
	return c, nil
}

// close closes the connection. No command may be in flight.
func (c *redisConn) close() {
	close(c.wake)
	close(c.pending)
	c.loops.Wait()
	c.conn.Close()
}

func (c *redisConn) do(command ...string) (string, error) {
	reply := make(chan redisReply, 1)
	c.mu.Lock()
	c.out = append(strconv.AppendInt(append(c.out, '*'), int64(len(command)), 10), "\r\n"...)
	for _, word := range command {
		c.out = append(strconv.AppendInt(append(c.out, '$'), int64(len(word)), 10), "\r\n"...)
		c.out = append(append(c.out, word...), "\r\n"...)
	}
	c.pending <- reply
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
	a := <-reply
	return a.text, a.err
}

func (c *redisConn) send() {
	var out []byte
	for range c.wake {
		runtime.Gosched() // let runnable workers add their commands first
		c.mu.Lock()
		c.out, out = out[:0], c.out
		c.mu.Unlock()
		if _, err := c.conn.Write(out); err != nil {
			c.conn.Close() // receive reports the error
		}
	}
}

func (c *redisConn) receive() {
	in := bufio.NewReader(c.conn)
	var broken error
	for reply := range c.pending {
		if broken != nil {
			reply <- redisReply{err: broken}
			continue
		}
		if in.Buffered() == 0 {
			c.conn.SetReadDeadline(time.Now().Add(c.timeout))
		}
		text, err := readRedis(in)
		var refusal redisError
		if err != nil && !errors.As(err, &refusal) {
			broken = err
			c.conn.Close()
		}
		reply <- redisReply{text, err}
	}
}

// readRedis reads one reply. It returns "" for nil and joins array elements with spaces.
func readRedis(in *bufio.Reader) (string, error) {
	line, err := in.ReadSlice('\n')
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "", errors.New("timed out waiting for a response")
	case err != nil && !errors.Is(err, bufio.ErrBufferFull):
		return "", errors.New("the server closed the connection; check that it is Redis and that TLS is off")
	}
	text := strings.TrimRight(string(line[1:]), "\r\n")
	n, parseErr := strconv.Atoi(text)
	switch kind := line[0]; {
	case kind == '+' || kind == ':':
		return text, nil
	case kind == '-':
		return "", redisError(text)
	case kind == '$' && parseErr == nil && n < 0:
		return "", nil
	case kind == '$' && parseErr == nil && n < 1<<20:
		data := make([]byte, n+len("\r\n"))
		_, err := io.ReadFull(in, data)
		return string(data[:n]), err
	case kind == '*' && parseErr == nil && n < 1<<10:
		var all []string
		for range n {
			element, err := readRedis(in)
			if err != nil {
				return "", err
			}
			all = append(all, element)
		}
		return strings.Join(all, " "), nil
	}
	return "", errors.New("the response is not in the Redis protocol; check the port")
}

// redisError is an error reply from Redis.
type redisError string

func (r redisError) Error() string {
	code, _, _ := strings.Cut(string(r), " ")
	switch code {
	case "NOAUTH":
		return "Redis requires a password, which bench does not support: use an instance without one"
	case "DENIED":
		return "Redis is in protected mode: run bench on the same machine, or start Redis with --protected-mode no"
	}
	return "request rejected: " + string(r)
}
