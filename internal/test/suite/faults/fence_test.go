//go:build full && linux

package faults

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

// writerEnv makes the test binary run writer instead of the tests.
const writerEnv = "DISTLOCK_E2E_WRITER"

// writer is a typical user program. It acquires the lock, checks that it still holds it, and
// writes text to the document at url. Between the check and the write it waits for a line on
// stdin. It reports its progress on stdout.
func writer(server, url, text string) error {
	in := bufio.NewReader(os.Stdin)
	c, err := client.New([]string{server}, client.WithCallTimeout(time.Hour))
	if err != nil {
		return err
	}
	defer c.Close()
	var lock *client.Lock
	for lock == nil || lock.Err() != nil { // a slow process may lose the lock immediately
		lost := new(client.LostError)
		if lock, err = c.Acquire(context.Background(), "document", client.TTL(time.Second)); err != nil && !errors.As(err, &lost) {
			return err
		}
	}
	fmt.Println("held by token", lock.Token())
	if _, err := in.ReadString('\n'); err != nil {
		return err
	}
	pass := lock.Pass()
	req, err := http.NewRequest(http.MethodPut, url, strings.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Token", pass.Token.String())
	req.Header.Set("Floor", pass.Floor.String())
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	fmt.Println(strings.TrimSpace(resp.Status + " " + string(answer)))
	return err
}

// document is the protected resource: a text that is written over HTTP.
type document struct {
	guarded bool
	guard   fence.Memory

	mu   sync.Mutex
	text string
}

// ServeHTTP responds with 412 if the guard rejects the write.
func (d *document) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	write := func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.text = string(body)
		return nil
	}
	if !d.guarded {
		write()
		return
	}
	token, _ := strconv.ParseUint(r.Header.Get("Token"), 10, 64)
	floor, _ := strconv.ParseUint(r.Header.Get("Floor"), 10, 64)
	err = d.guard.Write(r.Context(), "document", fence.Pass{Token: fence.Token(token), Floor: fence.Token(floor)}, write)
	var stale *fence.StaleError
	switch {
	case errors.As(err, &stale):
		http.Error(w, err.Error(), http.StatusPreconditionFailed)
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

func (d *document) read() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text
}

// writerProcess is a running writer.
type writerProcess struct{ *process.Child }

func startWriter(t *testing.T, srv *process.Server, url, text string) *writerProcess {
	t.Helper()
	cmd := exec.Command(os.Args[0], srv.Address, url, text)
	cmd.Env = append(os.Environ(), writerEnv+"=1")
	return &writerProcess{process.StartChild(t, cmd)}
}

// readLine returns the next line that the writer prints.
func (w *writerProcess) readLine() string {
	w.T.Helper()
	if !w.Out.Scan() {
		w.T.Fatalf("the writer exited: %v", w.Cmd.Wait())
	}
	return w.Out.Text()
}

func (w *writerProcess) write() {
	w.T.Helper()
	if _, err := io.WriteString(w.In, "write\n"); err != nil {
		w.T.Fatal(err)
	}
}

// stop suspends the process and waits until all its threads have stopped.
func (w *writerProcess) stop() {
	w.T.Helper()
	if err := proctest.Stop(w.Cmd.Process); err != nil {
		w.T.Fatal(err)
	}
}

func (w *writerProcess) signal(sig syscall.Signal) {
	w.T.Helper()
	if err := w.Cmd.Process.Signal(sig); err != nil {
		w.T.Fatal(err)
	}
}

// parseHeldToken parses the line that a writer prints once it holds the lock.
func parseHeldToken(line string, token *fence.Token) bool {
	n, _ := fmt.Sscanf(line, "held by token %d", token)
	return n == 1
}

// TestLateWrite shows what fencing is for. Alice checks that she holds the lock and is then
// stopped for longer than her TTL. Bob acquires the lock and writes. Alice resumes and writes. A
// guard rejects her write. Without a guard Bob's write is lost, even though the lock service
// behaved correctly.
func TestLateWrite(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		guarded bool
		answer  string // the response to Alice's write
		text    string // the final document
	}{
		{"guarded", true, `412 Precondition Failed resource "document": token %d is stale, the resource has seen %d`, "bob's"},
		{"unguarded", false, "200 OK", "alice's"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			srv := process.StartServer(t, "--in-memory")
			doc := &document{guarded: c.guarded}
			resource := httptest.NewServer(doc)
			defer resource.Close()

			alice := startWriter(t, srv, resource.URL, "alice's")
			var hers, his fence.Token // not fixed, because a writer retries if its grant arrives too late
			if got := alice.readLine(); !parseHeldToken(got, &hers) {
				t.Fatalf("alice: %s", got)
			}
			alice.stop()
			alice.write() // she cannot act on this until she resumes

			bob := startWriter(t, srv, resource.URL, "bob's")
			if got := bob.readLine(); !parseHeldToken(got, &his) || his <= hers { // blocks until Alice's lease expires
				t.Fatalf("bob: %s", got)
			}
			bob.write()
			if got := bob.readLine(); got != "200 OK" {
				t.Fatalf("bob: %s", got)
			}

			alice.signal(syscall.SIGCONT)
			want := c.answer
			if c.guarded {
				want = fmt.Sprintf(want, hers, his)
			}
			if got := alice.readLine(); got != want {
				t.Errorf("alice's late write: %s, want %s", got, want)
			}
			if got := doc.read(); got != c.text {
				t.Errorf("the final document is %s, want %s", got, c.text)
			}
		})
	}
}
