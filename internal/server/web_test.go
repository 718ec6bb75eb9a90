package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/metrics"
	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/tlsfiles"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// byHTTP makes a server that speaks HTTP.
func byHTTP(c *Config) { c.HTTPAddress = "127.0.0.1:0" }

// asked is what a request was answered.
type asked struct {
	code   int
	body   string
	header http.Header
}

func (a asked) reason() string {
	var f struct{ Reason string }
	json.Unmarshal([]byte(a.body), &f)
	return f.Reason
}

// client returns a client by HTTP, which makes a connection for each request.
func (r *rig) client() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: r.cfg.Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
}

// ask makes one request by HTTP, on a connection of its own; a body makes it a
// POST. set may change it.
func (r *rig) ask(ctx context.Context, path, body string, set ...func(*http.Request)) asked {
	r.t.Helper()
	verb := http.MethodGet
	if body != "" {
		verb = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, verb, "http://"+r.HTTPAddr().String()+path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for _, s := range set {
		s(req)
	}
	resp, err := r.client().Do(req)
	if err != nil {
		return asked{body: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	return asked{resp.StatusCode, string(text), resp.Header}
}

// askAs is ask with the token of a context for gRPC.
func (r *rig) askAs(ctx context.Context, path, body string) asked {
	r.t.Helper()
	shown, _ := metadata.FromOutgoingContext(ctx)
	return r.ask(ctx, path, body, func(r *http.Request) { r.Header["Authorization"] = shown["authorization"] })
}

// err is the error that a call by gRPC would have.
func (a asked) err() error {
	var f struct {
		Code    codes.Code
		Message string
	}
	if a.code == http.StatusOK {
		return nil
	}
	if json.Unmarshal([]byte(a.body), &f) != nil || f.Code == codes.OK {
		return status.Errorf(codes.Unknown, "%d %s", a.code, a.body)
	}
	return status.Error(f.Code, f.Message)
}

// TestHTTPHasTheAPI: what is done by HTTP is the same as by gRPC, in one JSON.
func TestHTTPHasTheAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP)
		got := r.ask(soon(t), "/v1/locks/acquire", `{"names":["orders/42"],"ttl":"1m30s","owner":"a <b> & c","requestId":"9007199254740993"}`)
		if got.code != http.StatusOK || !strings.Contains(got.body, `"ttl":"1m30s"`) || !strings.Contains(got.body, `"requestId":"9007199254740993"`) {
			t.Fatalf("%+v", got)
		}
		var answer struct {
			Hold struct{ Token, LeaseID uint64 }
		}
		if err := json.Unmarshal([]byte(got.body), &answer); err != nil || !r.live("orders/42", answer.Hold.Token) {
			t.Fatalf("%+v, %v", answer, err)
		}
		got = r.ask(soon(t), "/v1/locks/acquire", `{"names":["orders/42"],"ttl":"1m"}`)
		var failure struct {
			Reason, Message string
			Problem         struct {
				Obstacles []struct{ Holders []struct{ Owner string } }
			}
		}
		if err := json.Unmarshal([]byte(got.body), &failure); err != nil || got.code != http.StatusConflict || failure.Reason != "LOCK_HELD" ||
			failure.Problem.Obstacles[0].Holders[0].Owner != "a <b> & c" {
			t.Errorf("%+v", got)
		}
		for _, try := range []struct {
			path, body string
			code       int
			has        string
		}{
			{"/v1/locks/get?name=orders%2F42", "", 200, `"holderCount":1`},
			{"/v1/locks/list?prefix=orders/&pageSize=1&consistency=stale", "", 200, `"nextPageToken":""`},
			{"/v1/leases/list", "", 200, `"leases":[{"leaseId":`},
			{"/v1/cluster/status", "", 200, `"nodeId":"n1"`},
			{"/v1/locks/force-release", `{"name":"orders/42","by":"ops"}`, 200, `{}`},
			{"/v1/locks/check-token?name=orders/42&token=1", "", 200, `"live":false`},
			{"/openapi.json", "", 200, `"openapi": "3`},

			{"/v1/locks/list?page_size=1", "", 400, "is written pageSize"},
			{"/v1/locks/list?pageSize=x", "", 400, "page_size: must be a whole number"},
			{"/v1/locks/list?prefix=a&prefix=b", "", 400, "twice"},
			{"/v1/locks/acquire", `{"names":["a"],"tll":"1m"}`, 400, `tll: is no field`},
			{"/v1/locks/acquire", `{"names":["a"]}`, 400, `"field":"ttl"`},
			{"/v1/locks/acquire", `{"names":["` + strings.Repeat("a", 2<<20) + `"]}`, 413, "request: must be at most"},
			{"/v1/locks/none", "", 404, "path: "},
			{"/v1/locks/acquire", "", 405, "method: must be POST"},
			{"/v1/locks/get", "{}", 405, "method: must be GET"},
		} {
			if got := r.ask(soon(t), try.path, try.body); got.code != try.code || !strings.Contains(got.body, try.has) {
				t.Errorf("%s %.80s: %d %.300s, want %d with %s", try.path, try.body, got.code, got.body, try.code, try.has)
			}
		}
	})
}

// TestHTTPIsNotForOthersPages: what a page of somebody else can make a browser
// ask is refused, and changes nothing.
func TestHTTPIsNotForOthersPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP, func(c *Config) { c.HTTPHost, c.Pprof = []string{"locks.example.com"}, true })
		<-r.manager.Ready() // /readyz answers before that
		header := func(name, value string) func(*http.Request) {
			return func(r *http.Request) { r.Header.Set(name, value) }
		}
		host := func(name string) func(*http.Request) { return func(r *http.Request) { r.Host = name } }
		const take = `{"names":["a"],"ttl":"1m"}`
		for what, try := range map[string]struct {
			path, body string
			set        func(*http.Request)
			code       int
		}{
			"a form":                                {"/v1/locks/acquire", take, header("Content-Type", "text/plain"), 415},
			"no type":                               {"/v1/locks/acquire", take, header("Content-Type", ""), 415},
			"another origin":                        {"/v1/locks/acquire", take, header("Origin", "http://evil.example.com"), 403},
			"a sandboxed page":                      {"/v1/locks/acquire", take, header("Origin", "null"), 403},
			"another port":                          {"/v1/locks/acquire", take, header("Origin", "http://127.0.0.1:1"), 403},
			"a picture":                             {"/v1/cluster/backup", "", header("Sec-Fetch-Site", "cross-site"), 403},
			"a name of their own":                   {"/v1/locks/acquire", take, host("evil.example.com:50080"), 403},
			"a name of their own, read":             {"/v1/locks/list", "", host("evil.example.com"), 403},
			"profiles by such a name":               {"/debug/pprof/cmdline", "", host("evil.example.com"), 403},
			"metrics by such a name":                {"/metrics", "", host("evil.example.com"), 403},
			"metrics for a picture":                 {"/metrics", "", header("Sec-Fetch-Site", "cross-site"), 403},
			"metrics for Prometheus":                {"/metrics", "", host("locks.example.com:50080"), 200},
			"localhost":                             {"/v1/locks/list", "", host("localhost:1"), 200},
			"IPv6":                                  {"/v1/locks/list", "", host("[::1]:1"), 200},
			"a name that was given":                 {"/v1/locks/list", "", host("Locks.example.com:1"), 200},
			"its own page":                          {"/v1/locks/list", "", header("Origin", "http://"+r.HTTPAddr().String()), 200},
			"its page, by TLS that ends at a proxy": {"/v1/locks/list", "", header("Origin", "https://"+r.HTTPAddr().String()), 200},
			"the same, by the proxy's name": {"/v1/locks/list", "", func(r *http.Request) {
				r.Header.Set("Origin", "https://locks.example.com")
				r.Header.Set("Sec-Fetch-Site", "same-origin")
			}, 200},
			"health by any name": {"/readyz", "", host("pod-1.example.com"), 200},
		} {
			got := r.ask(soon(t), try.path, try.body, try.set)
			if got.code != try.code {
				t.Errorf("%s: %d %s, want %d", what, got.code, got.body, try.code)
			}
			if got.header.Get("Access-Control-Allow-Origin") != "" || !strings.Contains(got.header.Get("Content-Security-Policy"), "default-src 'none'") {
				t.Errorf("%s: %v", what, got.header)
			}
		}
		if n := r.get("a").GetHolderCount(); n != 0 {
			t.Errorf("%d have it", n)
		}
		if text := r.ask(soon(t), "/metrics", "").body; !strings.Contains(text, `distlock_refused_total{reason="INVALID_ARGUMENT"} 11`) {
			t.Errorf("11 were refused:\n%s", text)
		}
	})
}

// TestTheBoundOfHTTPConnections follows that of all clients, and shows in usage.
func TestTheBoundOfHTTPConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP, func(c *Config) { c.MaxConnections = 64 })
		if list := r.usage(); !slices.Contains(list, metrics.Limit{Of: "HTTP connections", Used: 0, Most: 8}) {
			t.Errorf("%+v", list)
		}
	})
}

// TestTheConsoleIsServed: at /, with a policy of its own. Others may link to it, but
// not show it in a page of theirs, and a name that is not this server's has none.
func TestTheConsoleIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP)
		link := func(r *http.Request) {
			r.Header.Set("Sec-Fetch-Site", "cross-site")
			r.Header.Set("Sec-Fetch-Mode", "navigate")
			r.Header.Set("Sec-Fetch-Dest", "document")
		}
		for what, try := range map[string]struct {
			path, body string
			set        func(*http.Request)
			code       int
		}{
			"the page":               {"/", "", func(*http.Request) {}, 200},
			"by a link":              {"/", "", link, 200},
			"in a frame":             {"/", "", func(r *http.Request) { link(r); r.Header.Set("Sec-Fetch-Dest", "iframe") }, 403},
			"by another name":        {"/", "", func(r *http.Request) { r.Host = "evil.example.com" }, 403},
			"a file":                 {"/console/main.js", "", func(*http.Request) {}, 200},
			"a file, in their page":  {"/console/main.js", "", func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }, 403},
			"no file":                {"/console/none.js", "", func(*http.Request) {}, 404},
			"a form":                 {"/", "a=b", func(*http.Request) {}, 405},
			"a link to a call":       {"/v1/cluster/backup", "", link, 403},
			"no page, and no call":   {"/locks", "", func(*http.Request) {}, 404},
			"who asks, from outside": {"/v1/cluster/who-am-i", "", func(r *http.Request) { r.Header.Set("Origin", "http://evil.example.com") }, 403},
		} {
			got := r.ask(soon(t), try.path, try.body, try.set)
			if got.code != try.code {
				t.Errorf("%s: %d %s, want %d", what, got.code, got.body, try.code)
			}
			if policy := got.header.Get("Content-Security-Policy"); !strings.Contains(policy, "frame-ancestors 'none'") || try.code == 200 != strings.Contains(policy, "script-src 'self'") {
				t.Errorf("%s: %v", what, got.header)
			}
		}
	})
}

// TestWhoAmI: everybody learns who they are and what they may do, and a wrong token
// is nobody.
func TestWhoAmI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGuarded(t, twoRoles, "ann", "op")
		for token, want := range map[string]string{
			"":               `{"principal":"anonymous","allowed":[]}`,
			g.tokens["ann"]:  `{"principal":"token:ann","allowed":[{"verb":"acquire","name":"a/","prefix":true},`,
			g.tokens["op"]:   `{"principal":"token:op","allowed":[{"verb":"acquire","name":"","prefix":true},`,
			"dlk_" + "wrong": `"reason":"TOKEN_UNKNOWN"`,
		} {
			got := g.ask(soon(t), "/v1/cluster/who-am-i", "", func(r *http.Request) {
				if token != "" {
					r.Header.Set("Authorization", "Bearer "+token)
				}
			})
			if !strings.Contains(got.body, want) {
				t.Errorf("%.8s: %s, want %s", token, got.body, want)
			}
		}
	})
}

// TestAnHTTPRequestThatEnds keeps its place in the queue, like a call whose
// connection was lost, until its repeat or Abandon.
func TestAnHTTPRequestThatEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP)
		held := r.acquire("a", time.Hour)
		const wait = `{"names":["a"],"ttl":"1m","waitForever":true,"requestId":"7"}`
		w := r.watch("a", 0)
		ctx, cancel := context.WithCancel(soon(t))
		ended := make(chan asked, 1)
		go func() { ended <- r.ask(ctx, "/v1/locks/acquire", wait) }()
		place := w.await(pb.Event_KIND_QUEUED).GetLeaseId()
		synctest.Wait() // the event comes before the manager knows of the lease, and could renew it
		cancel()
		<-ended
		synctest.Wait()
		kept, err := r.leases().KeepAlive(soon(t), &pb.KeepAliveRequest{RequestIds: []uint64{7}})
		if err != nil || !kept.GetRequests()[0].GetWaiting() || kept.GetRequests()[0].GetAttached() {
			t.Fatalf("it does not wait alone: %v, %v", kept, err)
		}
		again := make(chan asked, 1)
		go func() { again <- r.ask(soon(t), "/v1/locks/acquire", wait) }()
		if _, err := r.locks().Release(soon(t), &pb.ReleaseRequest{Token: held.GetToken(), Name: "a"}); err != nil {
			t.Fatal(err)
		}
		if e := w.await(pb.Event_KIND_GRANTED); e.GetLeaseId() != place {
			t.Errorf("lease %d has the lock, and %d had the place", e.GetLeaseId(), place)
		}
		if got := <-again; got.code != 200 {
			t.Errorf("the repeat: %+v", got)
		}
		if got := r.ask(soon(t), "/v1/locks/abandon", `{"requestId":"7"}`); got.code != 200 || r.get("a").GetHolderCount() != 0 {
			t.Errorf("abandoned: %+v, and %v", got, r.get("a"))
		}
	})
}

// TestAnHTTPRequestWithoutAnIDEnds with its connection: nobody could ask for it
// again.
func TestAnHTTPRequestWithoutAnIDEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP)
		r.acquire("a", time.Hour)
		ctx, cancel := context.WithCancel(soon(t))
		ended := make(chan asked, 1)
		go func() { ended <- r.ask(ctx, "/v1/locks/acquire", `{"names":["a"],"ttl":"1m","waitForever":true}`) }()
		r.waiters("a", 1)
		cancel()
		<-ended
		r.waiters("a", 0)
	})
}

// TestHTTPKnowsWhoAsks: by the token, and by nothing else that a client can say.
func TestHTTPKnowsWhoAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGuarded(t, twoRoles, "ann", "op")
		const take = `{"names":["a/1"],"ttl":"1m"}`
		header := func(name, value string) func(*http.Request) {
			return func(r *http.Request) {
				if value != "" {
					r.Header.Add(name, value)
				}
			}
		}
		op := "Bearer " + g.tokens["op"]
		for what, try := range map[string]struct {
			set    []func(*http.Request)
			code   int
			reason string
		}{
			"nobody":          {nil, 403, "PERMISSION_DENIED"},
			"a wrong token":   {[]func(*http.Request){header("Authorization", "Bearer wrong")}, 401, "TOKEN_UNKNOWN"},
			"no text":         {[]func(*http.Request){header("Authorization", "Bearer \xff")}, 401, "TOKEN_UNKNOWN"},
			"two tokens":      {[]func(*http.Request){header("Authorization", op), header("Authorization", op)}, 401, "TOKEN_UNKNOWN"},
			"a password":      {[]func(*http.Request){header("Authorization", "Basic YTpi")}, 403, "PERMISSION_DENIED"},
			"no scheme":       {[]func(*http.Request){header("Authorization", g.tokens["ann"])}, 401, "TOKEN_UNKNOWN"},
			"a cookie":        {[]func(*http.Request){header("Cookie", "authorization="+op)}, 403, "PERMISSION_DENIED"},
			"a member's word": {[]func(*http.Request){header("Distlock-Principal", "token:op"), header("Grpc-Metadata-Distlock-Principal", "token:op"), header("Grpc-Metadata-Authorization", op)}, 403, "PERMISSION_DENIED"},
			"a token":         {[]func(*http.Request){header("Authorization", "Bearer "+g.tokens["ann"])}, 200, ""},
		} {
			if got := g.ask(soon(t), "/v1/locks/acquire", take, try.set...); got.code != try.code || got.reason() != try.reason {
				t.Errorf("%s: %d %s, want %d %s", what, got.code, got.body, try.code, try.reason)
			}
		}
		if got := g.ask(soon(t), "/v1/cluster/who-am-i", "", header("Authorization", "Basic YTpi"), header("Authorization", op)); !strings.Contains(got.body, `"token:op"`) {
			t.Errorf("with a password and a token: %+v", got)
		}
		resp, err := g.locks().Get(g.as(t, "token:op"), &pb.GetRequest{Name: "a/1"})
		if h := resp.GetLock().GetHolders(); len(h) != 1 || h[0].GetPrincipal() != "token:ann" {
			t.Errorf("held by %v, %v", h, err)
		}
		// Metrics are for everybody who does not show what is wrong.
		for token, code := range map[string]int{"": 200, "Basic YTpi": 200, "Bearer wrong": 401, op: 200} {
			if got := g.ask(soon(t), "/metrics", "", header("Authorization", token)); got.code != code {
				t.Errorf("metrics with %.10q: %d", token, got.code)
			}
			if got := g.ask(soon(t), "/readyz", "", header("Authorization", token)); got.code != 200 {
				t.Errorf("readiness with %.10q: %+v", token, got)
			}
		}
	})
}

// TestHTTPByTLS: the port for HTTP has the certificates of the one for gRPC, and
// so has that for metrics.
func TestHTTPByTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "pki")
		if _, err := pki.Init(dir, pki.Options{}); err != nil {
			t.Fatal(err)
		}
		made, err := pki.Open(dir, pki.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := made.Server([]string{"127.0.0.1"}); err != nil {
			t.Fatal(err)
		}
		if _, err := made.Client("billing"); err != nil {
			t.Fatal(err)
		}
		in := func(name string) string { return filepath.Join(dir, name) }
		s := start(t, byHTTP, watched, func(c *Config) {
			c.Clock = clockwork.NewRealClock()
			c.TLSCert, c.TLSKey, c.TLSClientCA = in("server.crt"), in("server.key"), in("ca.crt")
		})
		files := tlsfiles.Files{Cert: in("billing.crt"), Key: in("billing.key"), CA: in("ca.crt")}
		shown, err := files.Read()
		if err != nil {
			t.Fatal(err)
		}
		for _, version := range []string{"HTTP/1.1", "HTTP/2.0"} {
			transport := &http.Transport{DialContext: s.cfg.Dial, ForceAttemptHTTP2: version == "HTTP/2.0", TLSClientConfig: &tls.Config{RootCAs: shown.Roots, Certificates: []tls.Certificate{*shown.Pair}}}
			client := http.Client{Transport: transport}
			resp, err := client.Post("https://"+s.HTTPAddr().String()+"/v1/locks/acquire", "application/json", strings.NewReader(`{"names":["`+version+`"],"ttl":"1m"}`))
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != 200 || resp.Proto != version {
				t.Errorf("%s: %v", version, resp)
			}
			resp, err = client.Get("https://" + s.HTTPAddr().String() + "/v1/locks/get?name=" + version)
			if err != nil {
				t.Fatal(err)
			}
			text, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || !strings.Contains(string(text), `"principal":"cert:billing"`) {
				t.Errorf("%s: %s, %v", version, text, err)
			}
			resp, err = client.Get("https://" + s.MetricsAddr().String() + "/metrics")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			transport.CloseIdleConnections()
		}
		for _, at := range []net.Addr{s.HTTPAddr(), s.MetricsAddr()} {
			resp, err := s.client().Get("http://" + at.String() + "/metrics")
			if err == nil {
				resp.Body.Close()
				if resp.StatusCode == 200 {
					t.Errorf("%v answers without TLS", at)
				}
			}
		}
	})
}

func TestReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP, durable(t.TempDir()))
		<-r.manager.Ready()
		if got := r.ask(soon(t), "/readyz", ""); got.code != 200 || got.body != "ready\n" {
			t.Errorf("%+v", got)
		}
		if got := r.ask(soon(t), "/livez", ""); got.code != 200 {
			t.Errorf("%+v", got)
		}
		r.draining.Store(true)
		if got := r.ask(soon(t), "/v1/locks/acquire", `{"names":["a"],"ttl":"1m"}`); got.code != 503 || got.reason() != "STOPPING" {
			t.Errorf("a call while stopping: %+v", got)
		}
		if got := r.ask(soon(t), "/v1/locks/watch", ""); got.code != 200 || !strings.Contains(got.body, `"reason":"STOPPING"`) {
			t.Errorf("a watch while stopping: %+v", got) // after another status no browser would reconnect
		}
		if got := r.ask(soon(t), "/readyz", ""); got.code != 503 || !strings.Contains(got.body, "shutting down") {
			t.Errorf("while stopping: %+v", got)
		}
	})
}

// closing is a log that says when it is to close, and waits until it may.
type closing struct {
	lease.Log
	asked, may chan struct{}
}

func (c closing) Close() error {
	close(c.asked)
	<-c.may
	return c.Log.Close()
}

// TestWhoeverAsksAServerThatStopsHearsSo: until nothing else is left of it, though
// somebody watches. Whoever balances load must not take it for one that is lost.
func TestWhoeverAsksAServerThatStopsHearsSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP, watched)
		events, err := r.client().Get("http://" + r.HTTPAddr().String() + "/v1/locks/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer events.Body.Close()
		log := closing{r.log, make(chan struct{}), make(chan struct{})}
		r.log = log
		goOn := sync.OnceFunc(func() { close(log.may) })
		defer goOn()
		stopped := make(chan error, 1)
		go func() { stopped <- r.stop() }()
		<-log.asked
		if got := r.ask(soon(t), "/readyz", ""); got.code != 503 || !strings.Contains(got.body, "shutting down") {
			t.Errorf("%+v", got)
		}
		if got := r.ask(soon(t), "/v1/locks/list", ""); got.code != 503 || got.reason() != "STOPPING" {
			t.Errorf("a call: %+v", got)
		}
		if text, code := r.scrape("/readyz"); code != 503 {
			t.Errorf("by the port for metrics: %d %s", code, text)
		}
		if text, code := r.scrape("/metrics"); code != 200 {
			t.Errorf("metrics: %d %s", code, text)
		}
		goOn()
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		if got := r.ask(soon(t), "/readyz", ""); got.code != 0 {
			t.Errorf("after it has stopped: %+v", got)
		}
	})
}

// TestHTTPStreams: events come as they happen, from where the client has been; a
// stream that cannot go on says why; and a backup comes whole.
func TestHTTPStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP, durable(t.TempDir()))
		r.acquire("a/1", time.Minute)
		follow := func(path, last string) *bufio.Scanner {
			req, err := http.NewRequestWithContext(soon(t), http.MethodGet, "http://"+r.HTTPAddr().String()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			if last != "" {
				req.Header.Set("Last-Event-ID", last)
			}
			resp, err := r.client().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { resp.Body.Close() })
			if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" {
				t.Fatalf("%v", resp)
			}
			return bufio.NewScanner(resp.Body)
		}
		until := func(lines *bufio.Scanner, has string) (before string) {
			t.Helper()
			for lines.Scan() {
				if strings.Contains(lines.Text(), has) {
					return before
				}
				before += lines.Text() + "\n"
			}
			t.Fatalf("no line has %s:\n%s", has, before)
			return ""
		}
		lines := follow("/v1/locks/watch?prefix=a/&fromRevision=1", "")
		until(lines, `"name":"a/1"`)
		r.acquire("a/2", time.Minute)
		before := until(lines, `"name":"a/2"`)
		at := strings.LastIndex(before, "id: ")
		id, _, _ := strings.Cut(before[at+len("id: "):], "\n")
		r.acquire("a/3", time.Minute)
		again := follow("/v1/locks/watch?prefix=a/&fromRevision=1", id)
		if missed := until(again, `"name":"a/3"`); strings.Contains(missed, `"name":"a/2"`) {
			t.Errorf("after %s comes %s", id, missed)
		}
		if got := r.ask(soon(t), "/v1/locks/watch?fromRevision=9007199254740991", ""); got.code != 400 || got.reason() != "OUT_OF_RANGE" {
			t.Errorf("%+v", got)
		}
		got := r.ask(soon(t), "/v1/cluster/backup", "")
		if got.code != 200 || got.header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("%d %v", got.code, got.header)
		}
		if _, err := CheckBackup(strings.NewReader(got.body)); err != nil {
			t.Errorf("the backup: %v", err)
		}
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
		until(lines, "event: failure")
		until(lines, `"reason":"STOPPING"`)
	})
}

// TestHTTPRequestsThatAreOdd: what other clients than the usual ones send is
// answered with the status that docs/http.md has for it.
func TestHTTPRequestsThatAreOdd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, byHTTP)
		const local, json = "Host: localhost\r\n", "Host: localhost\r\nContent-Type: application/json\r\n"
		take := func(name string) string { return `{"names":["` + name + `"],"ttl":"1m"}` }
		post := func(header, body string) string {
			return fmt.Sprintf("POST /v1/locks/acquire HTTP/1.1\r\n%s%sContent-Length: %d\r\n\r\n%s", json, header, len(body), body)
		}
		kind := func(kind, body string) string {
			return fmt.Sprintf("POST /v1/locks/acquire HTTP/1.1\r\n%sContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s", local, kind, len(body), body)
		}
		for what, try := range map[string]struct {
			sent string
			want []string // the answers' first lines, and parts of them
		}{
			"HTTP/1.0":                  {"GET /v1/locks/list HTTP/1.0\r\n\r\n", []string{"200 OK"}},
			"two at once":               {post("", take("a")) + post("", take("b")), []string{"200 OK", "200 OK"}},
			"a whole address":           {"GET http://localhost/v1/locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"200 OK"}},
			"another's whole address":   {"GET http://evil.example.com/v1/locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"403 Forbidden"}},
			"asking first":              {post("Expect: 100-continue\r\n", take("c")), []string{"100 Continue", "200 OK"}},
			"asking first for too much": {"POST /v1/locks/acquire HTTP/1.1\r\n" + json + "Expect: 100-continue\r\nContent-Length: 30000000\r\n\r\n", []string{"413 Request"}},
			"a token in the trailer": {"POST /v1/locks/acquire HTTP/1.1\r\n" + json + "Transfer-Encoding: chunked\r\nTrailer: Authorization\r\n\r\n" +
				fmt.Sprintf("%x\r\n%s\r\n0\r\nAuthorization: Bearer x\r\n\r\n", len(take("d")), take("d")), []string{"200 OK"}},
			"in UTF-8, as it says":      {kind("application/json; charset=UTF-8", take("f")), []string{"200 OK"}},
			"in UTF-16, as it says":     {kind("application/json; charset=utf-16", take("g")), []string{"415 Unsupported"}},
			"an empty part of a path":   {"GET //v1//locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"dots in a path":            {"GET /v1/leases/../locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"no path":                   {"GET * HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"compressed":                {post("Content-Encoding: gzip\r\n", take("e")), []string{"415 Unsupported"}},
			"HEAD of a page":            {"HEAD /openapi.json HTTP/1.1\r\n" + local + "\r\n", []string{"200 OK"}},
			"HEAD of a call":            {"HEAD /v1/locks/watch HTTP/1.1\r\n" + local + "\r\n", []string{"405 Method"}},
			"DELETE of a page":          {"DELETE /readyz HTTP/1.1\r\n" + local + "\r\n", []string{"405 Method"}},
			"POST to the document":      {"POST /openapi.json HTTP/1.1\r\n" + local + "Content-Length: 0\r\n\r\n", []string{"405 Method"}},
			"an event beyond all":       {"GET /v1/locks/watch HTTP/1.1\r\n" + local + "Last-Event-ID: 18446744073709551615\r\n\r\n", []string{"400 Bad"}},
			"an event that is to come":  {"GET /v1/locks/watch HTTP/1.1\r\n" + local + "Last-Event-ID: 9007199254740991\r\n\r\n", []string{"400 Bad"}},
			"headers that are too long": {"GET /livez HTTP/1.1\r\n" + local + "X: " + strings.Repeat("a", 20<<10) + "\r\n\r\n", []string{"431 Request"}},
		} {
			conn, err := r.cfg.Dial(t.Context(), "tcp", r.HTTPAddr().String())
			if err != nil {
				t.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(time.Minute))
			if _, err := io.WriteString(conn, try.sent); err != nil {
				t.Errorf("%s: %v", what, err)
			}
			answers, verb := bufio.NewReader(conn), strings.Fields(try.sent)[0]
			for _, want := range try.want {
				resp, err := http.ReadResponse(answers, &http.Request{Method: verb})
				if err != nil {
					t.Errorf("%s: %v, want %s", what, err, want)
					break
				}
				if !strings.HasPrefix(resp.Status, want) {
					t.Errorf("%s: %s, want %s", what, resp.Status, want)
				}
				if kind := resp.Header.Get("Content-Type"); strings.HasPrefix(want, "4") && !strings.HasPrefix(want, "431") && kind != "application/json" {
					t.Errorf("%s: %s as %s", what, resp.Status, kind)
				}
				if resp.StatusCode != http.StatusContinue && !strings.HasPrefix(want, "4") {
					io.Copy(io.Discard, resp.Body)
				}
			}
			conn.Close()
		}
	})
}

// TestTheUsualHTTPAddressIsTaken: then a server does without, and says so. An
// address that was given must be free.
func TestTheUsualHTTPAddressIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := start(t, byHTTP)
		taken := first.HTTPAddr().String()
		core, logged := observer.New(zapcore.WarnLevel)
		second := start(t, func(c *Config) { c.HTTPAddress, c.HTTPOptional, c.Logger = taken, true, zap.New(core) })
		second.acquire("a", time.Minute)
		if second.HTTPAddr() != nil || logged.Len() != 1 || !strings.Contains(logged.All()[0].Message, "--http-address") {
			t.Errorf("%v, and %v is logged", second.HTTPAddr(), logged.All())
		}
		cfg := inMemory()
		cfg.HTTPAddress = taken
		s, err := New(cfg)
		if err == nil {
			s.Close()
			t.Fatal("two servers have one address")
		}
		if !strings.Contains(err.Error(), taken) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v", err)
		}
	})
}
