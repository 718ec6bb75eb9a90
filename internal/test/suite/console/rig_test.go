// Package console tests the console end to end, with a real browser and real servers. It
// is a separate module so that the main module does not depend on a browser driver.
//
//	make console
package console

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/porttest"
)

var ports = porttest.Console

// deadline returns when a wait gives up: just before go test times out, so that the failure
// can still say what it was waiting for.
func deadline(t *testing.T) time.Time {
	if end, ok := t.Deadline(); ok {
		return end.Add(-10 * time.Second)
	}
	return time.Now().Add(24 * time.Hour)
}

var (
	binary  string          // path of the distlock binary
	browser context.Context // shared by all tests
)

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "distlock-console")
	if err != nil {
		fmt.Println(err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary, err = build.Distlock(dir)
	if err != nil {
		fmt.Println(err)
		return 1
	}
	allocator, endAllocator := chromedp.NewExecAllocator(context.Background(), browserOptions()...)
	defer endAllocator()
	var end context.CancelFunc
	browser, end = chromedp.NewContext(allocator)
	defer end()
	if err := chromedp.Do(browser); err != nil {
		fmt.Println("cannot start the browser (on Debian, install the chromium-headless-shell package):", err)
		return 1
	}
	return m.Run()
}

// browserOptions prefers the headless shell, which has Chromium's engine but does not render a
// browser window for every tab. Debian's launcher is bypassed, because killing it leaves the browser running.
func browserOptions() []chromedp.ExecAllocatorOption {
	options := chromedp.DefaultExecAllocatorOptions[:]
	if shell, err := exec.LookPath("/usr/lib/chromium/chromium-headless-shell"); err == nil {
		options = append(options, chromedp.ExecPath(shell), chromedp.DisableGPU)
	}
	return options
}

// node is a server that runs as a process.
type node struct {
	t          *testing.T
	http, grpc string // addresses
	args       []string
	process    *exec.Cmd
}

// serve starts a server, which is standalone and in memory unless args say otherwise.
func serve(t *testing.T, args ...string) *node {
	t.Helper()
	n := &node{t: t, http: ports.Address(t), grpc: ports.Address(t)}
	host, port, _ := strings.Cut(n.grpc, ":")
	if len(args) == 0 || !strings.Contains(strings.Join(args, " "), "--data-dir") {
		args = append(args, "--in-memory")
	}
	n.args = append([]string{"serve", "--address", host, "--port", port, "--http-address", n.http, "--audit-log", os.DevNull}, args...)
	n.start()
	t.Cleanup(n.kill)
	return n
}

func (n *node) start() {
	n.process = exec.Command(binary, n.args...)
	log := &bytes.Buffer{}
	n.process.Stderr = log
	if err := n.process.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		if n.t.Failed() {
			n.t.Logf("%s: %.2000s", n.http, log)
		}
	})
}

func (n *node) kill() {
	n.process.Process.Kill()
	n.process.Wait()
}

// ready waits until the server grants locks.
func (n *node) ready() *node {
	n.t.Helper()
	eventually(n.t, n.http+" is ready", func() bool {
		resp, err := http.Get("http://" + n.http + "/readyz")
		if err == nil {
			resp.Body.Close()
		}
		return err == nil && resp.StatusCode == http.StatusOK
	})
	return n
}

// call makes an HTTP API call and returns the response.
func (n *node) call(path string, body any, token string) (response map[string]any) {
	n.t.Helper()
	text, err := json.Marshal(body)
	if err != nil {
		n.t.Fatal(err)
	}
	req, _ := http.NewRequest(http.MethodPost, "http://"+n.http+"/v1/"+path, bytes.NewReader(text))
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&response); err != nil || resp.StatusCode != http.StatusOK {
		n.t.Fatalf("%s: %v, %v", path, response, err)
	}
	return response
}

func (n *node) client() *client.Client {
	n.t.Helper()
	c, err := client.New([]string{n.grpc})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	return c
}

// fill acquires the given number of locks, named lock-000001 and so on, each with an implicit
// lease and a value.
func (n *node) fill(locks int) {
	n.t.Helper()
	ctx, cancel := context.WithDeadline(context.Background(), deadline(n.t))
	defer cancel()
	c := n.client()
	var last atomic.Int64
	var takers sync.WaitGroup
	for range 64 {
		takers.Go(func() {
			for i := last.Add(1); i <= int64(locks); i = last.Add(1) {
				if _, err := c.Acquire(ctx, fmt.Sprintf("lock-%06d", i), client.TTL(10*time.Minute), client.NoRenew(), client.Value("10.0.0.7:80")); err != nil {
					n.t.Error(err)
					return
				}
			}
		})
	}
	takers.Wait()
}

// page is a browser tab that shows a server's console.
type page struct {
	t   *testing.T
	ctx context.Context
	at  *node
}

// openPage opens the console at a view, such as "#/locks".
func openPage(t *testing.T, at *node, view string) *page {
	t.Helper()
	ctx, end := chromedp.NewContext(browser, chromedp.WithListener(func(e any) {
		if e, ok := e.(*runtime.EventExceptionThrown); ok {
			t.Errorf("the page threw an exception: %v", e.ExceptionDetails)
		}
	}))
	t.Cleanup(end)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	p := &page{t, ctx, at}
	p.size(1280, 900)
	get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) { // see scriptTime
		return cdp.Call(ctx, t, performance.Enable, performance.EnableParams{TimeDomain: performance.EnableTimeDomainThreadTicks})
	})
	p.do(chromedp.Navigate("http://" + at.http + "/" + view))
	return p
}

func (p *page) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithDeadline(p.ctx, deadline(p.t))
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.t.Fatal(err)
	}
}

// get runs an action that has a result.
func get[T any](p *page, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithDeadline(p.ctx, deadline(p.t))
	defer cancel()
	v, err := chromedp.Run(ctx, action)
	if err != nil {
		p.t.Fatal(err)
	}
	return v
}

func (p *page) size(width, height int64) {
	p.t.Helper()
	p.do(chromedp.EmulateViewport(width, height))
}

// setDark emulates the system's color scheme preference.
func (p *page) setDark(yes bool) {
	p.t.Helper()
	scheme := "light"
	if yes {
		scheme = "dark"
	}
	get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
	})
}

// click waits until an element is enabled, visible and not covered, and clicks it in the same
// task. chromedp.Click measures and clicks in separate steps, so it misses an element that a
// paint moves in between. It is only reliable in dialogs, which paints do not change.
func click(selector string) chromedp.Action[chromedp.Void] {
	const script = `(async selector => {
		while (true) {
			const element = document.querySelector(selector);
			element?.scrollIntoView({ block: 'center' });
			const box = element?.getClientRects()[0];
			const topmost = box && document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
			if (topmost && element.contains(topmost) && !element.disabled) {
				element.focus();
				element.click();
				return;
			}
			await new Promise(resolve => setTimeout(resolve, 50));
		}
	})(%q)`
	return chromedp.Evaluate[chromedp.Void](fmt.Sprintf(script, selector), chromedp.EvalAwaitPromise)
}

// goTo navigates to a view within the console, and waits until it has replaced the previous one.
func (p *page) goTo(view string) {
	p.t.Helper()
	const script = `new Promise(resolve => {
		const before = location.href;
		location.hash = %q;
		if (location.href === before) resolve();
		else addEventListener('hashchange', () => resolve(), { once: true });
	})`
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(script, view), chromedp.EvalAwaitPromise))
}

// waitFor waits until a JavaScript expression is true.
func (p *page) waitFor(expression string) {
	p.t.Helper()
	eventually(p.t, expression, func() bool {
		p.t.Helper()
		// The expression throws while an element that it reads does not exist yet.
		return get(p, chromedp.Evaluate[bool]("try { Boolean("+expression+") } catch { false }"))
	})
}

// waitForText waits until the page contains text.
func (p *page) waitForText(text string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// text returns the page's current text.
func (p *page) text() string {
	p.t.Helper()
	return get(p, chromedp.Evaluate[string]("document.body.innerText"))
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := deadline(t); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out: %s", what)
		}
	}
}

// try makes a call that may be rejected or lose its connection.
func (n *node) try(path string, body any) (response map[string]any) {
	text, _ := json.Marshal(body)
	if resp, err := http.Post("http://"+n.http+"/v1/"+path, "application/json", bytes.NewReader(text)); err == nil {
		json.NewDecoder(resp.Body).Decode(&response)
		resp.Body.Close()
	}
	return response
}

type status struct {
	Leader         string
	Locks, Waiters int
}

func (n *node) status() (s status) {
	n.t.Helper()
	n.read("cluster/status", "", &s)
	return s
}

// rights returns what the policy allows for a token.
func (n *node) rights(token string) string {
	n.t.Helper()
	var all json.RawMessage
	n.read("cluster/who-am-i", token, &all)
	return string(all)
}

func (n *node) read(path, token string, into any) {
	n.t.Helper()
	req, _ := http.NewRequest(http.MethodGet, "http://"+n.http+"/v1/"+path, nil)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(into); err != nil {
		n.t.Fatal(err)
	}
}

// reload makes the server read its files again.
func (n *node) reload() { n.process.Process.Signal(syscall.SIGHUP) }
