package stores

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

// roleEnv makes this test binary run as a helper process instead of running tests. The other variables
// give it the server address and the target.
const (
	roleEnv   = "DISTLOCK_STORETEST_ROLE"
	serverEnv = "DISTLOCK_STORETEST_SERVER"
	specEnv   = "DISTLOCK_STORETEST_SPEC"
)

// runRole is the main function of a helper process.
func runRole(role string) error {
	var s spec
	if err := json.Unmarshal([]byte(os.Getenv(specEnv)), &s); err != nil {
		return err
	}
	c, err := client.New([]string{os.Getenv(serverEnv)})
	if err != nil {
		return err
	}
	defer c.Close()
	switch role {
	case "holder":
		return holder(c, s)
	case "rounds":
		return holdInRounds(c, s)
	}
	return fmt.Errorf("unknown role %q", role)
}

// serve starts a distlock server and returns its address.
func serve(t testing.TB) string {
	t.Helper()
	return runServer(t, server.Config{Address: "127.0.0.1", InMemory: true}).Addr().String()
}

// runServer runs a distlock server until the test ends.
func runServer(t testing.TB, config server.Config) *server.Server {
	t.Helper()
	srv, err := server.New(config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return srv
}

// httpfence and grpcfence must accept the client's lock.
var _ fence.Holder = (*client.Lock)(nil)

// child is a child process that reads and prints lines.
type child struct {
	t   testing.TB
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
}

func startChild(t testing.TB, role, address string, s spec) *child {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleEnv+"="+role, serverEnv+"="+address, specEnv+"="+s.String())
	return start(t, cmd)
}

func start(t testing.TB, cmd *exec.Cmd) *child {
	t.Helper()
	cmd.Stderr = os.Stderr
	// Use a separate session. When other members of a process group exit, the kernel may send SIGHUP to
	// the stopped ones.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() // also works on a stopped process
		cmd.Wait()
	})
	return &child{t: t, cmd: cmd, in: in, out: bufio.NewScanner(out)}
}

// readLine returns the next line that the child prints.
func (c *child) readLine() (string, error) {
	if !c.out.Scan() {
		return "", fmt.Errorf("the child exited: %v, %v", c.cmd.Wait(), c.out.Err())
	}
	return c.out.Text(), nil
}

func (c *child) writeLine(line string) error {
	_, err := io.WriteString(c.in, line+"\n")
	return err
}

func (c *child) signal(s syscall.Signal) error { return c.cmd.Process.Signal(s) }

// stop suspends the process, and returns once all its threads have stopped.
func (c *child) stop() error { return proctest.Stop(c.cmd.Process) }

// holder acquires the lock, verifies that it is held, and writes when it receives a line on stdin.
func holder(c *client.Client, s spec) error {
	ctx := context.Background()
	to, err := connect(s)
	if err != nil {
		return err
	}
	defer to.close()
	lock, err := c.Acquire(ctx, s.Resource, client.TTL(500*time.Millisecond))
	if err != nil {
		return err
	}
	pass := lock.Pass()
	if err := lock.Err(); err != nil {
		return err
	}
	fmt.Println("holds")
	if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
		return err
	}
	err = to.write(ctx, pass, "alice's")
	fmt.Println(verdict(err))
	return nil
}

func verdict(err error) string {
	var stale *fence.StaleError
	switch {
	case err == nil:
		return "accepted"
	case errors.As(err, &stale) && stale.Stored > stale.Token:
		return "stale"
	default:
		return "failed: " + err.Error()
	}
}

// TestLateWrite checks the scenario that guards exist for. Alice, a separate process, verifies that she
// holds the lock and is then suspended for longer than her TTL. Bob acquires the lock and writes. Alice
// resumes and writes, and the guard rejects her write. Without the guard, Bob's write is lost even
// though the lock service behaved correctly, which shows that the test can fail.
func TestLateWrite(t *testing.T) {
	address := serve(t)
	for _, kind := range kinds {
		for _, guarded := range []bool{true, false} {
			name := kind + "/guarded"
			if !guarded {
				name = kind + "/unguarded"
			}
			t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				s := newTarget(t, kind, guarded)
				to, err := connect(s)
				if err != nil {
					t.Fatal(err)
				}
				defer to.close()
				alice := startChild(t, "holder", address, s)
				if line, err := alice.readLine(); err != nil || line != "holds" {
					t.Fatal(line, err)
				}
				if err := alice.stop(); err != nil {
					t.Fatal(err)
				}
				if err := alice.writeLine("write"); err != nil { // she reads it when she resumes
					t.Fatal(err)
				}

				c, err := client.New([]string{address})
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				bob, err := c.Acquire(ctx, s.Resource, client.TTL(time.Minute)) // granted once Alice's lease expires
				if err != nil {
					t.Fatal(err)
				}
				if err := to.write(ctx, bob.Pass(), "bob's"); err != nil {
					t.Fatal(err)
				}

				if err := alice.signal(syscall.SIGCONT); err != nil {
					t.Fatal(err)
				}
				wantVerdict, wantText := "stale", "bob's"
				if !guarded {
					wantVerdict, wantText = "accepted", "alice's"
				}
				if line, err := alice.readLine(); err != nil || line != wantVerdict {
					t.Errorf("alice's late write: %s, %v; want %s", line, err, wantVerdict)
				}
				if text, err := to.read(ctx); err != nil || text != wantText {
					t.Errorf("the document is %q, %v; want %q", text, err, wantText)
				}
				if guarded { // Bob can still write
					if err := to.write(ctx, bob.Pass(), "bob's second"); err != nil {
						t.Error(err)
					}
				}
				if err := bob.Release(ctx); err != nil {
					t.Error(err)
				}
			})
		}
	}
}
