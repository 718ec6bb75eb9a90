package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// pipe is one direction of a connection on the shared network. Its buffer grows on demand, up to
// bufferSize, because most connections carry only a few small messages.
type pipe struct {
	mu             sync.Mutex
	buffer         bytes.Buffer
	reader, writer pipeEnd
}

type pipeEnd struct {
	changed  sync.Cond // uses the pipe's mutex
	deadline time.Time
	closed   bool
}

func newPipe() *pipe {
	p := &pipe{}
	p.reader.changed.L, p.writer.changed.L = &p.mu, &p.mu
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.reader.closed:
			return 0, net.ErrClosed
		case p.buffer.Len() > 0:
			p.writer.changed.Broadcast()
			return p.buffer.Read(b)
		case p.writer.closed:
			return 0, io.EOF
		case p.reader.hasTimedOut():
			return 0, os.ErrDeadlineExceeded
		}
		p.wait(&p.reader)
	}
}

func (p *pipe) write(b []byte) (written int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.reader.closed && !p.writer.closed {
		n := min(len(b)-written, bufferSize-p.buffer.Len())
		p.buffer.Write(b[written : written+n])
		written += n
		p.reader.changed.Broadcast()
		if written == len(b) {
			return written, nil
		}
		if p.writer.hasTimedOut() {
			return written, os.ErrDeadlineExceeded
		}
		p.wait(&p.writer)
	}
	return written, net.ErrClosed
}

func (e *pipeEnd) hasTimedOut() bool { return !e.deadline.IsZero() && !time.Now().Before(e.deadline) }

// wait blocks until the pipe changes or the end's deadline passes. The caller holds the mutex.
func (p *pipe) wait(end *pipeEnd) {
	if !end.deadline.IsZero() {
		timer := time.AfterFunc(time.Until(end.deadline), func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			end.changed.Broadcast()
		})
		defer timer.Stop()
	}
	end.changed.Wait()
}

func (p *pipe) setDeadline(end *pipeEnd, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	end.deadline = t
	end.changed.Broadcast()
}

func (p *pipe) close(end *pipeEnd) {
	p.mu.Lock()
	defer p.mu.Unlock()
	end.closed = true
	p.reader.changed.Broadcast()
	p.writer.changed.Broadcast()
}
