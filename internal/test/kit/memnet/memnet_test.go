package memnet_test

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// connect returns both ends of a connection.
func connect(t *testing.T) (near, far net.Conn) {
	t.Helper()
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	near, err = memnet.Dial(t.Context(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close(); l.Close() })
	if near.RemoteAddr().String() != l.Addr().String() || near.LocalAddr().String() != far.RemoteAddr().String() {
		t.Errorf("%v to %v seen as %v to %v", near.LocalAddr(), near.RemoteAddr(), far.RemoteAddr(), far.LocalAddr())
	}
	return near, far
}

func TestDeadlineInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _ := connect(t)
		began := time.Now()
		near.SetReadDeadline(began.Add(time.Hour))
		if _, err := near.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read: %v", err)
		}
		if waited := time.Since(began); waited != time.Hour {
			t.Errorf("waited %v", waited)
		}
	})
}

// TestReplacedDeadlineHasNoEffect replaces a deadline at the instant at which its timer fires.
func TestReplacedDeadlineHasNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := connect(t)
		for round := range 1000 {
			near.SetReadDeadline(time.Now().Add(time.Second))
			time.Sleep(time.Second)
			near.SetReadDeadline(time.Time{})
			time.AfterFunc(time.Second, func() { far.Write([]byte("x")) })
			if _, err := near.Read(make([]byte, 1)); err != nil {
				t.Fatalf("read without a deadline in round %d: %v", round, err)
			}
		}
	})
}

func TestFullBufferBlocksWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, buffered = 1 << 20, 64 << 10
		near, far := connect(t)
		time.AfterFunc(time.Second, func() { near.SetWriteDeadline(time.Now().Add(time.Second)) })
		if n, err := near.Write(make([]byte, size)); n != buffered || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("write without a reader = %d, %v, want %d and a timeout", n, err, buffered)
		}
		near.SetWriteDeadline(time.Time{})
		go near.Write(make([]byte, size))
		if _, err := io.ReadFull(far, make([]byte, buffered+size)); err != nil {
			t.Errorf("read: %v", err)
		}
	})
}

func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := connect(t)
		if _, err := near.Write([]byte("last words")); err != nil {
			t.Fatal(err)
		}
		near.Close()
		if got, err := io.ReadAll(far); string(got) != "last words" || err != nil {
			t.Errorf("read %q, %v", got, err)
		}
		for what, do := range map[string]func() error{
			"read":  func() error { _, err := near.Read(make([]byte, 1)); return err },
			"write": func() error { _, err := near.Write([]byte("x")); return err },
		} {
			if err := do(); !errors.Is(err, net.ErrClosed) {
				t.Errorf("%s after close: %v", what, err)
			}
		}
	})
}

func TestListenerOwnsAddressUntilClosed(t *testing.T) {
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := memnet.Listen("tcp", l.Addr().String()); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a second listener: %v", err)
	}
	l.Close()
	if _, err := memnet.Dial(t.Context(), l.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial a closed listener: %v", err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept from a closed listener: %v", err)
	}
}
