//go:build unix

package conformance

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/client"
)

// process is the client under test.
type process struct {
	cmd   *exec.Cmd     // nil for the Go client in virtual time
	clock *jumpingClock // only in virtual time
	stdin io.WriteCloser

	mu   sync.Mutex
	last int
	open map[int]chan answer
}

// startProcess starts a program for one case.
func (c testCase) startProcess(t testing.TB, endpoint string) (player, error) {
	p, err := launch(t, endpoint, c.transport, c.tokenFile)
	if err != nil {
		return nil, err
	}
	return p, mustSucceed(p, "ready", answer{}) // the scenario's timing starts here
}

func mustSucceed(p player, do string, args answer) error {
	if a, ok := receive(p.begin(do, args)); !ok || a["error"] != nil {
		return fmt.Errorf("%s failed: %v", do, a)
	}
	return nil
}

// programEndpoint returns comma-separated addresses in the form that the program expects.
func programEndpoint(addresses string) string {
	if *overHTTP {
		return "http://" + strings.ReplaceAll(addresses, ",", ",http://")
	}
	return addresses
}

// sharedProcess is a program that has one client for each case, so that no case's faults affect
// another.
type sharedProcess struct {
	t testing.TB

	mu      sync.Mutex // clients start one at a time, so that they do not starve the running cases
	process *process   // started for the first case
}

// connect adds a client to the program until the test ends.
func (s *sharedProcess) connect(t testing.TB, endpoint string) (_ player, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		if s.process, err = launch(s.t, endpoint, "", ""); err != nil {
			return nil, err
		}
	}
	c := namedClient{s.process, t.Name()}
	if err := mustSucceed(c, "connect", answer{"endpoint": programEndpoint(endpoint)}); err != nil {
		return nil, err
	}
	t.Cleanup(func() { receive(c.begin("close", answer{})) })
	return c, awaitResponsive(c)
}

// awaitResponsive gives an overloaded program up to a second to catch up. A slow machine then runs
// fewer cases at a time, instead of letting their leases expire.
func awaitResponsive(p player) error {
	const prompt = 30 * time.Millisecond
	for began := time.Now(); ; {
		asked := time.Now()
		err := mustSucceed(p, "ready", answer{})
		if err != nil || time.Since(asked) < prompt || time.Since(began) > time.Second {
			return err
		}
	}
}

// namedClient is one client of a sharedProcess.
type namedClient struct {
	process *process
	name    string
}

func (c namedClient) begin(do string, args answer) <-chan answer {
	args["client"] = c.name
	return c.process.begin(do, args)
}

// launch starts the client under test, with an endpoint as its last argument.
func launch(t testing.TB, endpoint, transport, tokenFile string) (*process, error) {
	command := strings.Fields(*program)
	if len(command) == 0 {
		command = []string{os.Args[0]}
	} else if transport == "unary" {
		command = append(command, *unaryArgument)
	}
	p := &process{open: make(map[int]chan answer)}
	p.cmd = exec.Command(command[0], append(command[1:], programEndpoint(endpoint))...)
	p.cmd.Env = append(os.Environ(), goClientEnv+"="+transport, tokenFileEnv+"="+tokenFile)
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var err error
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		p.readResponses(t, out)
	}()
	t.Cleanup(func() {
		syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) // kill its children too
		<-ended
		p.cmd.Wait()
	})
	return p, nil
}

// jumpingClock is a clock that can jump ahead of its timers, as on a machine that was suspended.
type jumpingClock struct {
	clockwork.Clock
	jumped atomic.Int64
}

// Now implements clockwork.Clock.
func (c *jumpingClock) Now() time.Time { return c.Clock.Now().Add(time.Duration(c.jumped.Load())) }

// Since implements clockwork.Clock.
func (c *jumpingClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// startInProcess runs the Go client's program in this process.
func (c testCase) startInProcess(t testing.TB, endpoint string) (player, error) {
	return c.startGoProgram(t, endpoint, tokenOptions(c.tokenFile)...)
}

func (c testCase) startGoProgram(t testing.TB, endpoint string, opts ...client.Option) (player, error) {
	in, stdin := io.Pipe()
	stdout, out := io.Pipe()
	p := &process{stdin: stdin, clock: &jumpingClock{Clock: clockwork.NewRealClock()}, open: make(map[int]chan answer)}
	opts = append(opts, transportOptions(c.transport)...)
	opts = append(opts, client.WithClock(p.clock), client.WithDialOptions(append(c.dialOptions, dialer(c.network()))...))
	var group sync.WaitGroup
	group.Go(func() {
		if err := goClient(context.Background(), endpoint, in, out, opts...); err != nil {
			t.Error(err)
		}
		out.Close()
	})
	group.Go(func() { p.readResponses(t, stdout) })
	t.Cleanup(func() {
		stdin.Close()
		group.Wait()
	})
	return p, mustSucceed(p, "ready", answer{})
}

// readResponses dispatches the program's responses until it exits.
func (p *process) readResponses(t testing.TB, out io.Reader) {
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		var a answer
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			t.Errorf("the client under test printed invalid JSON: %q", lines.Text())
			continue
		}
		id, _ := a["id"].(float64)
		p.mu.Lock()
		answered := p.open[int(id)]
		delete(p.open, int(id))
		p.mu.Unlock()
		if answered != nil {
			answered <- a
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, answered := range p.open {
		answered <- answer{"error": "the client under test has exited"}
	}
	clear(p.open)
}

// begin sends a command to the program, or acts on it: with a signal, a clock jump or the end of
// its input.
func (p *process) begin(do string, args answer) <-chan answer {
	done := make(chan answer, 1)
	signals := map[string]syscall.Signal{"stop": syscall.SIGSTOP, "continue": syscall.SIGCONT, "kill": syscall.SIGKILL}
	switch s, ok := signals[do]; {
	case ok:
		p.cmd.Process.Signal(s)
		// Until all threads have stopped, one of them could still handle the effects of the next command.
		for s == syscall.SIGSTOP {
			if _, err := syscall.Wait4(p.cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err != syscall.EINTR {
				break
			}
		}
		done <- answer{}
		return done
	case do == "jump" && p.clock != nil:
		p.clock.jumped.Add(int64(seconds(args["ttl"].(float64))))
		done <- answer{}
		return done
	case do == "end":
		p.stdin.Close()
		done <- answer{}
		return done
	}
	args = maps.Clone(args)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last++
	args["id"], args["do"] = p.last, do
	p.open[p.last] = done
	line, err := json.Marshal(args)
	if err == nil {
		_, err = p.stdin.Write(append(line, '\n'))
	}
	if err != nil {
		done <- answer{"error": err.Error()}
	}
	return done
}
