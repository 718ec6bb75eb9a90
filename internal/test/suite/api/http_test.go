package api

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
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/tlsfiles"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestHTTPAPI checks that HTTP calls behave like their gRPC equivalents, with one JSON format.
func TestHTTPAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		got := r.DoHTTP(rig.Soon(t), "/v1/locks/acquire", `{"names":["orders/42"],"ttl":"1m30s","owner":"a <b> & c","requestId":"9007199254740993"}`)
		if got.Code != http.StatusOK || !strings.Contains(got.Body, `"ttl":"1m30s"`) || !strings.Contains(got.Body, `"requestId":"9007199254740993"`) {
			t.Fatalf("%+v", got)
		}
		var answer struct {
			Hold struct{ Token, LeaseID uint64 }
		}
		if err := json.Unmarshal([]byte(got.Body), &answer); err != nil || !r.Live("orders/42", answer.Hold.Token) {
			t.Fatalf("%+v, %v", answer, err)
		}
		got = r.DoHTTP(rig.Soon(t), "/v1/locks/acquire", `{"names":["orders/42"],"ttl":"1m"}`)
		var failure struct {
			Reason, Message string
			Problem         struct {
				Obstacles []struct{ Holders []struct{ Owner string } }
			}
		}
		if err := json.Unmarshal([]byte(got.Body), &failure); err != nil || got.Code != http.StatusConflict || failure.Reason != "LOCK_HELD" ||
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

			{"/v1/locks/list?page_size=1", "", 400, "must be spelled pageSize"},
			{"/v1/locks/list?pageSize=x", "", 400, "page_size: must be a whole number"},
			{"/v1/locks/list?prefix=a&prefix=b", "", 400, "prefix: must not be repeated"},
			{"/v1/locks/acquire", `{"names":["a"],"tll":"1m"}`, 400, `tll: unknown field`},
			{"/v1/locks/acquire", `{"names":["a"]}`, 400, `"field":"ttl"`},
			{"/v1/locks/acquire", `{"names":["` + strings.Repeat("a", 2<<20) + `"]}`, 413, "request: must be at most"},
			{"/v1/locks/none", "", 404, "path: "},
			{"/v1/locks/acquire", "", 405, "method: must be POST"},
			{"/v1/locks/get", "{}", 405, "method: must be GET"},
		} {
			if got := r.DoHTTP(rig.Soon(t), try.path, try.body); got.Code != try.code || !strings.Contains(got.Body, try.has) {
				t.Errorf("%s %.80s: %d %.300s, want %d with %s", try.path, try.body, got.Code, got.Body, try.code, try.has)
			}
		}
	})
}

// TestHTTPRejectsCrossOriginRequests checks that requests that another site can make a browser send
// are rejected and change nothing.
func TestHTTPRejectsCrossOriginRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP, func(c *server.Config) { c.HTTPHost, c.Pprof = []string{"locks.example.com"}, true })
		r.AwaitNewestLevel() // before that, /readyz would report not ready
		header := func(name, value string) func(*http.Request) {
			return func(r *http.Request) { r.Header.Set(name, value) }
		}
		host := func(name string) func(*http.Request) { return func(r *http.Request) { r.Host = name } }
		const acquireBody = `{"names":["a"],"ttl":"1m"}`
		for what, try := range map[string]struct {
			path, body string
			set        func(*http.Request)
			code       int
		}{
			"a form":                          {"/v1/locks/acquire", acquireBody, header("Content-Type", "text/plain"), 415},
			"no type":                         {"/v1/locks/acquire", acquireBody, header("Content-Type", ""), 415},
			"another origin":                  {"/v1/locks/acquire", acquireBody, header("Origin", "http://evil.example.com"), 403},
			"a sandboxed page":                {"/v1/locks/acquire", acquireBody, header("Origin", "null"), 403},
			"another port":                    {"/v1/locks/acquire", acquireBody, header("Origin", "http://127.0.0.1:1"), 403},
			"an image":                        {"/v1/cluster/backup", "", header("Sec-Fetch-Site", "cross-site"), 403},
			"a foreign host":                  {"/v1/locks/acquire", acquireBody, host("evil.example.com:50080"), 403},
			"a foreign host, read":            {"/v1/locks/list", "", host("evil.example.com"), 403},
			"profiles for a foreign host":     {"/debug/pprof/cmdline", "", host("evil.example.com"), 403},
			"metrics for a foreign host":      {"/metrics", "", host("evil.example.com"), 403},
			"metrics as an image":             {"/metrics", "", header("Sec-Fetch-Site", "cross-site"), 403},
			"metrics for Prometheus":          {"/metrics", "", host("locks.example.com:50080"), 200},
			"localhost":                       {"/v1/locks/list", "", host("localhost:1"), 200},
			"IPv6":                            {"/v1/locks/list", "", host("[::1]:1"), 200},
			"a configured host":               {"/v1/locks/list", "", host("Locks.example.com:1"), 200},
			"its own page":                    {"/v1/locks/list", "", header("Origin", "http://"+r.HTTPAddr().String()), 200},
			"its own page behind a TLS proxy": {"/v1/locks/list", "", header("Origin", "https://"+r.HTTPAddr().String()), 200},
			"the same, by the proxy's name": {"/v1/locks/list", "", func(r *http.Request) {
				r.Header.Set("Origin", "https://locks.example.com")
				r.Header.Set("Sec-Fetch-Site", "same-origin")
			}, 200},
			"health by any name": {"/readyz", "", host("pod-1.example.com"), 200},
		} {
			got := r.DoHTTP(rig.Soon(t), try.path, try.body, try.set)
			if got.Code != try.code {
				t.Errorf("%s: %d %s, want %d", what, got.Code, got.Body, try.code)
			}
			if got.Header.Get("Access-Control-Allow-Origin") != "" || !strings.Contains(got.Header.Get("Content-Security-Policy"), "default-src 'none'") {
				t.Errorf("%s: %v", what, got.Header)
			}
		}
		if n := r.Get("a").GetHolderCount(); n != 0 {
			t.Errorf("the lock has %d holders", n)
		}
		if text := r.DoHTTP(rig.Soon(t), "/metrics", "").Body; !strings.Contains(text, `distlock_refused_total{reason="INVALID_ARGUMENT"} 11`) {
			t.Errorf("want 11 rejected requests:\n%s", text)
		}
	})
}

// TestConsoleIsServed checks that the console is served at / with its own content security policy.
// Other sites may link to it but not embed it, and it is not served for a foreign host name.
func TestConsoleIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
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
			"the page":              {"/", "", func(*http.Request) {}, 200},
			"by a link":             {"/", "", link, 200},
			"in a frame":            {"/", "", func(r *http.Request) { link(r); r.Header.Set("Sec-Fetch-Dest", "iframe") }, 403},
			"by another name":       {"/", "", func(r *http.Request) { r.Host = "evil.example.com" }, 403},
			"a file":                {"/console/main.js", "", func(*http.Request) {}, 200},
			"a file, in their page": {"/console/main.js", "", func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }, 403},
			"no file":               {"/console/none.js", "", func(*http.Request) {}, 404},
			"a form":                {"/", "a=b", func(*http.Request) {}, 405},
			"a link to a call":      {"/v1/cluster/backup", "", link, 403},
			"no page, and no call":  {"/locks", "", func(*http.Request) {}, 404},
			"cross-origin who-am-i": {"/v1/cluster/who-am-i", "", func(r *http.Request) { r.Header.Set("Origin", "http://evil.example.com") }, 403},
		} {
			got := r.DoHTTP(rig.Soon(t), try.path, try.body, try.set)
			if got.Code != try.code {
				t.Errorf("%s: %d %s, want %d", what, got.Code, got.Body, try.code)
			}
			if policy := got.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "frame-ancestors 'none'") || try.code == 200 != strings.Contains(policy, "script-src 'self'") {
				t.Errorf("%s: %v", what, got.Header)
			}
		}
	})
}

// TestWhoAmI checks that every caller can see its principal and permissions, and that an invalid
// token is rejected.
func TestWhoAmI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		for token, want := range map[string]string{
			"":               `{"principal":"anonymous","allowed":[],"issuer":""}`,
			g.Tokens["ann"]:  `{"principal":"token:ann","allowed":[{"verb":"acquire","name":"a/","prefix":true},`,
			g.Tokens["op"]:   `{"principal":"token:op","allowed":[{"verb":"acquire","name":"","prefix":true},`,
			"dlk_" + "wrong": `"reason":"TOKEN_UNKNOWN"`,
		} {
			got := g.DoHTTP(rig.Soon(t), "/v1/cluster/who-am-i", "", func(r *http.Request) {
				if token != "" {
					r.Header.Set("Authorization", "Bearer "+token)
				}
			})
			if !strings.Contains(got.Body, want) {
				t.Errorf("%.8s: %s, want %s", token, got.Body, want)
			}
		}
	})
}

// TestCanceledHTTPRequestKeepsQueuePosition checks that the request stays queued until it is retried
// or abandoned, like a gRPC call whose connection was lost.
func TestCanceledHTTPRequestKeepsQueuePosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		held := r.Acquire("a", time.Hour)
		const wait = `{"names":["a"],"ttl":"1m","waitForever":true,"requestId":"7"}`
		w := r.Watch("a", 0)
		ctx, cancel := context.WithCancel(rig.Soon(t))
		ended := make(chan rig.HTTPResult, 1)
		go func() { ended <- r.DoHTTP(ctx, "/v1/locks/acquire", wait) }()
		place := w.Await(pb.Event_KIND_QUEUED).GetLeaseId()
		synctest.Wait() // the event is published before the manager knows the lease and can renew it
		cancel()
		<-ended
		synctest.Wait()
		kept, err := r.Leases().KeepAlive(rig.Soon(t), &pb.KeepAliveRequest{RequestIds: []uint64{7}})
		if err != nil || !kept.GetRequests()[0].GetWaiting() || kept.GetRequests()[0].GetAttached() {
			t.Fatalf("want a detached waiter: %v, %v", kept, err)
		}
		again := make(chan rig.HTTPResult, 1)
		go func() { again <- r.DoHTTP(rig.Soon(t), "/v1/locks/acquire", wait) }()
		if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Token: held.GetToken(), Name: "a"}); err != nil {
			t.Fatal(err)
		}
		if e := w.Await(pb.Event_KIND_GRANTED); e.GetLeaseId() != place {
			t.Errorf("lease %d has the lock, and %d had the queue position", e.GetLeaseId(), place)
		}
		if got := <-again; got.Code != 200 {
			t.Errorf("the retry: %+v", got)
		}
		if got := r.DoHTTP(rig.Soon(t), "/v1/locks/abandon", `{"requestId":"7"}`); got.Code != 200 || r.Get("a").GetHolderCount() != 0 {
			t.Errorf("abandoned: %+v, and %v", got, r.Get("a"))
		}
	})
}

// TestCanceledHTTPRequestWithoutIDLeavesQueue checks that a request without a request ID ends with
// its connection, because it could never be retried.
func TestCanceledHTTPRequestWithoutIDLeavesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		r.Acquire("a", time.Hour)
		ctx, cancel := context.WithCancel(rig.Soon(t))
		ended := make(chan rig.HTTPResult, 1)
		go func() { ended <- r.DoHTTP(ctx, "/v1/locks/acquire", `{"names":["a"],"ttl":"1m","waitForever":true}`) }()
		r.CheckWaiters("a", 1)
		cancel()
		<-ended
		r.CheckWaiters("a", 0)
	})
}

// TestHTTPAuthentication checks that the bearer token identifies the caller, and no other header does.
func TestHTTPAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		const acquireBody = `{"names":["a/1"],"ttl":"1m"}`
		header := func(name, value string) func(*http.Request) {
			return func(r *http.Request) {
				if value != "" {
					r.Header.Add(name, value)
				}
			}
		}
		op := "Bearer " + g.Tokens["op"]
		for what, try := range map[string]struct {
			set    []func(*http.Request)
			code   int
			reason string
		}{
			"no credentials":        {nil, 403, "PERMISSION_DENIED"},
			"an invalid token":      {[]func(*http.Request){header("Authorization", "Bearer wrong")}, 401, "TOKEN_UNKNOWN"},
			"invalid UTF-8":         {[]func(*http.Request){header("Authorization", "Bearer \xff")}, 401, "TOKEN_UNKNOWN"},
			"two tokens":            {[]func(*http.Request){header("Authorization", op), header("Authorization", op)}, 401, "TOKEN_UNKNOWN"},
			"a password":            {[]func(*http.Request){header("Authorization", "Basic YTpi")}, 403, "PERMISSION_DENIED"},
			"no scheme":             {[]func(*http.Request){header("Authorization", g.Tokens["ann"])}, 401, "TOKEN_UNKNOWN"},
			"a cookie":              {[]func(*http.Request){header("Cookie", "authorization="+op)}, 403, "PERMISSION_DENIED"},
			"forged member headers": {[]func(*http.Request){header("Distlock-Principal", "token:op"), header("Grpc-Metadata-Distlock-Principal", "token:op"), header("Grpc-Metadata-Authorization", op)}, 403, "PERMISSION_DENIED"},
			"a token":               {[]func(*http.Request){header("Authorization", "Bearer "+g.Tokens["ann"])}, 200, ""},
		} {
			if got := g.DoHTTP(rig.Soon(t), "/v1/locks/acquire", acquireBody, try.set...); got.Code != try.code || got.Reason() != try.reason {
				t.Errorf("%s: %d %s, want %d %s", what, got.Code, got.Body, try.code, try.reason)
			}
		}
		if got := g.DoHTTP(rig.Soon(t), "/v1/cluster/who-am-i", "", header("Authorization", "Basic YTpi"), header("Authorization", op)); !strings.Contains(got.Body, `"token:op"`) {
			t.Errorf("with a password and a token: %+v", got)
		}
		resp, err := g.Locks().Get(g.As(t, "token:op"), &pb.GetRequest{Name: "a/1"})
		if h := resp.GetLock().GetHolders(); len(h) != 1 || h[0].GetPrincipal() != "token:ann" {
			t.Errorf("held by %v, %v", h, err)
		}
		// The console's metrics are open to every caller that does not present an invalid token.
		for token, code := range map[string]int{"": 200, "Basic YTpi": 200, "Bearer wrong": 401, op: 200} {
			if got := g.DoHTTP(rig.Soon(t), "/metrics?console", "", header("Authorization", token)); got.Code != code {
				t.Errorf("metrics with %.10q: %d", token, got.Code)
			}
			if got := g.DoHTTP(rig.Soon(t), "/readyz", "", header("Authorization", token)); got.Code != 200 {
				t.Errorf("readiness with %.10q: %+v", token, got)
			}
		}
	})
}

// TestEmptyBearerHeaderIsNoHeader checks that a header without a token, which generated clients send,
// allows exactly what an anonymous caller may do.
func TestEmptyBearerHeaderIsNoHeader(t *testing.T) {
	withPolicy := func(policy string) func(*testing.T) *rig.Server {
		return func(t *testing.T) *rig.Server { return rig.StartWithPolicy(t, policy, "ann", "op").Server }
	}
	for name, try := range map[string]struct {
		start          func(*testing.T) *rig.Server
		acquire, admin int // the statuses for an anonymous caller
	}{
		"no tokens":            {func(t *testing.T) *rig.Server { return rig.Start(t, rig.WithHTTP) }, 200, 200},
		"tokens":               {withPolicy(rig.TwoRoles), 403, 403},
		"tokens and anonymous": {withPolicy(rig.TwoRoles + "  - {role: a, principals: [anonymous]}\n"), 200, 403},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := try.start(t)
				check := func(values []string, path, body string, want int) {
					t.Helper()
					got := r.DoHTTP(rig.Soon(t), path, body, func(r *http.Request) { r.Header["Authorization"] = values })
					if got.Code != want {
						t.Errorf("%s with %q = %d %.200s, want %d", path, values, got.Code, got.Body, want)
					}
				}
				const acquire = `{"names":["a/1"],"ttl":"1m","mode":"shared"}`
				for _, values := range [][]string{nil, {"Bearer "}, {"bearer"}, {""}, {"Bearer", "Bearer"}} {
					check(values, "/v1/locks/acquire", acquire, try.acquire)
					check(values, "/metrics", "", try.admin)
				}
				for _, values := range [][]string{{"Bearer", "Bearer wrong"}, {"Bearer \xff"}, {"Bearer \u00a0"}, {"Bearerx"}} {
					check(values, "/v1/locks/acquire", acquire, 401)
				}
			})
		})
	}
}

// TestHTTPOverTLS checks that the HTTP and metrics ports use the gRPC port's certificates.
func TestHTTPOverTLS(t *testing.T) {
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
		s := rig.Start(t, rig.WithHTTP, rig.WithMetrics, func(c *server.Config) {
			c.Clock = clockwork.NewRealClock()
			c.TLSCert, c.TLSKey, c.TLSClientCA = in("server.crt"), in("server.key"), in("ca.crt")
		})
		files := tlsfiles.Files{Cert: in("billing.crt"), Key: in("billing.key"), CA: in("ca.crt")}
		shown, err := files.Read()
		if err != nil {
			t.Fatal(err)
		}
		for _, version := range []string{"HTTP/1.1", "HTTP/2.0"} {
			transport := &http.Transport{DialContext: s.Config.Dial, ForceAttemptHTTP2: version == "HTTP/2.0", TLSClientConfig: &tls.Config{RootCAs: shown.Roots, Certificates: []tls.Certificate{*shown.Pair}}}
			client := http.Client{Transport: transport}
			body := strings.NewReader(`{"names":["` + version + `"],"ttl":"1m"}`)
			req, err := http.NewRequest(http.MethodPost, "https://"+s.HTTPAddr().String()+"/v1/locks/acquire", body)
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Content-Type", "application/json")
			req.Header.Set("Authorization", "Bearer ") // must not hide the certificate
			resp, err := client.Do(req)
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
			resp, err := s.Client().Get("http://" + at.String() + "/metrics")
			if err == nil {
				resp.Body.Close()
				if resp.StatusCode == 200 {
					t.Errorf("%v responds without TLS", at)
				}
			}
		}
	})
}

// TestHTTPStreams checks that events arrive live and resume from the client's last event, that a
// failed stream reports the reason, and that a backup arrives intact.
func TestHTTPStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP, rig.Durable(t.TempDir()))
		r.Acquire("a/1", time.Minute)
		follow := func(path, last string) *bufio.Scanner {
			req, err := http.NewRequestWithContext(rig.Soon(t), http.MethodGet, "http://"+r.HTTPAddr().String()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			if last != "" {
				req.Header.Set("Last-Event-ID", last)
			}
			resp, err := r.Client().Do(req)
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
		r.Acquire("a/2", time.Minute)
		before := until(lines, `"name":"a/2"`)
		at := strings.LastIndex(before, "id: ")
		id, _, _ := strings.Cut(before[at+len("id: "):], "\n")
		r.Acquire("a/3", time.Minute)
		again := follow("/v1/locks/watch?prefix=a/&fromRevision=1", id)
		if missed := until(again, `"name":"a/3"`); strings.Contains(missed, `"name":"a/2"`) {
			t.Errorf("after %s comes %s", id, missed)
		}
		if got := r.DoHTTP(rig.Soon(t), "/v1/locks/watch?fromRevision=9007199254740991", ""); got.Code != 400 || got.Reason() != "OUT_OF_RANGE" {
			t.Errorf("%+v", got)
		}
		got := r.DoHTTP(rig.Soon(t), "/v1/cluster/backup", "")
		if got.Code != 200 || got.Header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("%d %v", got.Code, got.Header)
		}
		if _, err := server.CheckBackup(strings.NewReader(got.Body)); err != nil {
			t.Errorf("the backup: %v", err)
		}
		if err := r.Stop(); err != nil {
			t.Fatal(err)
		}
		until(lines, "event: failure")
		until(lines, `"reason":"STOPPING"`)
	})
}

// TestUnusualHTTPRequests checks that unusual requests get the status that docs/http.md specifies.
func TestUnusualHTTPRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		const local, json = "Host: localhost\r\n", "Host: localhost\r\nContent-Type: application/json\r\n"
		acquireBody := func(name string) string { return `{"names":["` + name + `"],"ttl":"1m"}` }
		post := func(header, body string) string {
			return fmt.Sprintf("POST /v1/locks/acquire HTTP/1.1\r\n%s%sContent-Length: %d\r\n\r\n%s", json, header, len(body), body)
		}
		kind := func(kind, body string) string {
			return fmt.Sprintf("POST /v1/locks/acquire HTTP/1.1\r\n%sContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s", local, kind, len(body), body)
		}
		for what, try := range map[string]struct {
			sent string
			want []string // a prefix of each response's status
		}{
			"HTTP/1.0":                {"GET /v1/locks/list HTTP/1.0\r\n\r\n", []string{"200 OK"}},
			"pipelined":               {post("", acquireBody("a")) + post("", acquireBody("b")), []string{"200 OK", "200 OK"}},
			"an absolute URL":         {"GET http://localhost/v1/locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"200 OK"}},
			"a foreign absolute URL":  {"GET http://evil.example.com/v1/locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"403 Forbidden"}},
			"100-continue":            {post("Expect: 100-continue\r\n", acquireBody("c")), []string{"100 Continue", "200 OK"}},
			"100-continue, too large": {"POST /v1/locks/acquire HTTP/1.1\r\n" + json + "Expect: 100-continue\r\nContent-Length: 30000000\r\n\r\n", []string{"413 Request"}},
			"a token in the trailer": {"POST /v1/locks/acquire HTTP/1.1\r\n" + json + "Transfer-Encoding: chunked\r\nTrailer: Authorization\r\n\r\n" +
				fmt.Sprintf("%x\r\n%s\r\n0\r\nAuthorization: Bearer x\r\n\r\n", len(acquireBody("d")), acquireBody("d")), []string{"200 OK"}},
			"declared as UTF-8":         {kind("application/json; charset=UTF-8", acquireBody("f")), []string{"200 OK"}},
			"declared as UTF-16":        {kind("application/json; charset=utf-16", acquireBody("g")), []string{"415 Unsupported"}},
			"an empty path segment":     {"GET //v1//locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"dots in a path":            {"GET /v1/leases/../locks/list HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"no path":                   {"GET * HTTP/1.1\r\n" + local + "\r\n", []string{"404 Not"}},
			"compressed":                {post("Content-Encoding: gzip\r\n", acquireBody("e")), []string{"415 Unsupported"}},
			"HEAD of a page":            {"HEAD /openapi.json HTTP/1.1\r\n" + local + "\r\n", []string{"200 OK"}},
			"HEAD of a call":            {"HEAD /v1/locks/watch HTTP/1.1\r\n" + local + "\r\n", []string{"405 Method"}},
			"DELETE of a page":          {"DELETE /readyz HTTP/1.1\r\n" + local + "\r\n", []string{"405 Method"}},
			"POST to the document":      {"POST /openapi.json HTTP/1.1\r\n" + local + "Content-Length: 0\r\n\r\n", []string{"405 Method"}},
			"the maximum event ID":      {"GET /v1/locks/watch HTTP/1.1\r\n" + local + "Last-Event-ID: 18446744073709551615\r\n\r\n", []string{"400 Bad"}},
			"a future event ID":         {"GET /v1/locks/watch HTTP/1.1\r\n" + local + "Last-Event-ID: 9007199254740991\r\n\r\n", []string{"400 Bad"}},
			"headers that are too long": {"GET /livez HTTP/1.1\r\n" + local + "X: " + strings.Repeat("a", 20<<10) + "\r\n\r\n", []string{"431 Request"}},
		} {
			conn, err := r.Config.Dial(t.Context(), "tcp", r.HTTPAddr().String())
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
