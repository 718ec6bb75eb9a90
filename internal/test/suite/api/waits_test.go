package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// withEightHTTPConnections leaves six connections for waits and watches.
func withEightHTTPConnections(c *server.Config) { rig.WithHTTP(c); c.MaxConnections = 8 }

// httpCall is a request on a keep-alive connection of its own.
type httpCall struct {
	net.Conn
	t *testing.T
}

// beginHTTP sends a request, and returns once the server has responded or the call waits.
func beginHTTP(r *rig.Server, path, body string) httpCall {
	r.T.Helper()
	conn, err := memnet.Dial(r.T.Context(), r.HTTPAddr().String())
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { conn.Close() })
	verb := http.MethodPost
	if body == "" {
		verb = http.MethodGet
	}
	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", verb, path, len(body), body)
	time.Sleep(100 * time.Millisecond)
	return httpCall{conn, r.T}
}

func beginHTTPWait(r *rig.Server, name string, request int) httpCall {
	r.T.Helper()
	return beginHTTP(r, "/v1/locks/acquire", fmt.Sprintf(`{"names":[%q],"ttl":"1h","waitForever":true,"requestId":"%d"}`, name, request))
}

// expect checks that the response has arrived, and reports whether it closes the connection.
func (c httpCall) expect(code int, has string) (closed bool) {
	c.t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Millisecond))
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		c.t.Fatalf("no response (%v), want %d with %q", err, code, has)
	}
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != code || !strings.Contains(string(body), has) {
		c.t.Fatalf("response = %d %s, want %d with %q", resp.StatusCode, body, code, has)
	}
	return resp.Close
}

func TestHTTPWaitsLeaveRoomForRenewals(t *testing.T) {
	for name, member := range map[string]func(*testing.T) *rig.Server{
		"single server": func(t *testing.T) *rig.Server { return rig.Start(t, withEightHTTPConnections) },
		"follower": func(t *testing.T) *rig.Server {
			all := rig.StartThree(t, withEightHTTPConnections)
			all.Leader()
			return all[1]
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { checkHTTPWaitLimit(t, member(t)) }) })
	}
}

func checkHTTPWaitLimit(t *testing.T, r *rig.Server) {
	const limit = "limit of 6 HTTP connections for waits and watches"
	held := r.Acquire("job", time.Hour)
	beginHTTPWait(r, "job", 1).Close() // stays queued, without a connection
	time.Sleep(time.Second)
	watch := beginHTTP(r, "/v1/locks/watch", "")
	for request := 2; request <= 6; request++ {
		beginHTTPWait(r, "job", request)
	}

	for range 10 {
		if !beginHTTPWait(r, "job", 7).expect(429, limit) || !beginHTTP(r, "/v1/locks/watch", "").expect(429, limit) {
			t.Fatal("a rejected call's connection stays open")
		}
		beginHTTP(r, "/v1/cluster/who-am-i", "").expect(200, "") // leaves an idle connection
	}
	beginHTTPWait(r, "free", 8).expect(200, `"token"`)
	beginHTTPWait(r, "job", 1).expect(503, "retry with the same request ID")
	if n := r.Get("job").GetWaiterCount(); n != 6 {
		t.Fatalf("%d waiters, want 6", n)
	}

	beginHTTP(r, "/v1/leases/keep-alive", fmt.Sprintf(`{"leaseIds":[%d]}`, held.GetLeaseId())).expect(200, `"ttl":"1h`)
	beginHTTP(r, "/v1/locks/release", fmt.Sprintf(`{"name":"job","token":%d}`, held.GetToken())).expect(200, "")
	beginHTTPWait(r, "job", 1).expect(200, `"requestId":"1"`)

	watch.Close()
	time.Sleep(time.Second)
	beginHTTPWait(r, "job", 7) // the rejections have not used up its ID
	if n := r.Get("job").GetWaiterCount(); n != 6 {
		t.Errorf("%d waiters after a watch has ended, want 6", n)
	}
}

// TestRenewalBeyondConnectionLimit checks that a holder can renew and release when other clients
// keep every gRPC connection busy.
func TestRenewalBeyondConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.MaxConnections = 1 })
		held := r.Acquire("job", time.Hour)
		r.Watch("", 0)
		for range 40 { // more idle connections than the server keeps beyond the limit
			conn := r.Dial()
			if _, err := pb.NewLeaseServiceClient(conn).KeepAlive(rig.Soon(t), &pb.KeepAliveRequest{LeaseIds: []uint64{held.GetLeaseId()}}); err != nil {
				t.Fatalf("KeepAlive: %v", err)
			}
			synctest.Wait()
		}
		if _, err := pb.NewLockServiceClient(r.Dial()).Release(rig.Soon(t), &pb.ReleaseRequest{Name: "job", Token: held.GetToken()}); err != nil {
			t.Errorf("Release: %v", err)
		}
	})
}
