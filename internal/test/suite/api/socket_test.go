package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// testSocket is a client of the WebSocket.
type testSocket struct {
	*websocket.Conn
	t *testing.T
}

// dialSocket returns the status of the upgrade. header lists names and values.
func dialSocket(r *rig.Server, header ...string) (testSocket, int) {
	r.T.Helper()
	options := &websocket.DialOptions{HTTPClient: r.Client(), HTTPHeader: http.Header{}}
	for i := 0; i < len(header); i += 2 {
		options.HTTPHeader.Set(header[i], header[i+1])
	}
	ws, resp, err := websocket.Dial(r.T.Context(), "ws://"+r.HTTPAddr().String()+"/v1/stream", options)
	if resp == nil {
		r.T.Fatal(err)
	}
	if err == nil {
		ws.SetReadLimit(-1)
		r.T.Cleanup(func() { ws.CloseNow() })
	}
	return testSocket{ws, r.T}, resp.StatusCode
}

func openSocket(r *rig.Server, header ...string) testSocket {
	r.T.Helper()
	s, code := dialSocket(r, header...)
	if code != http.StatusSwitchingProtocols {
		r.T.Fatalf("upgrade status = %d, want 101", code)
	}
	return s
}

func (s testSocket) send(operations ...string) {
	s.Write(s.t.Context(), websocket.MessageText, []byte(`{"operations":[`+strings.Join(operations, ",")+`]}`)) // expect reports a failure
}

// expect checks that the next message contains all parts.
func (s testSocket) expect(parts ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Second)
	defer cancel()
	_, data, err := s.Read(ctx)
	for _, part := range parts {
		if err != nil || !strings.Contains(string(data), part) {
			s.t.Fatalf("message = %.500s, %v; want one with %s", data, err, part)
		}
	}
}

// expectEnd checks that the stream fails, and that the server then closes the socket.
func (s testSocket) expectEnd(code websocket.StatusCode, parts ...string) {
	s.t.Helper()
	s.expect(append(parts, `{"answers":[{"id":0,"failure":`)...)
	if _, _, err := s.Read(s.t.Context()); websocket.CloseStatus(err) != code {
		s.t.Fatalf("after the failure: %v, want %v", err, code)
	}
}

func waitOperation(id int, name string) string {
	return fmt.Sprintf(`{"id":%d,"acquire":{"names":[%q],"ttl":"1h","waitForever":true,"requestId":"%[1]d","attempt":1}}`, id, name)
}

const probeOperation = `{"id":1,"keepAlive":{}}`

// onEachMember runs a test against a single server and against a follower, which relays.
func onEachMember(t *testing.T, test func(t *testing.T, r *rig.Server), set ...func(*server.Config)) {
	set = append(set, rig.WithHTTP)
	t.Run("single server", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, rig.Start(t, set...)) }) })
	t.Run("follower", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, followerOf(rig.StartThree(t, set...))) })
	})
}

func followerOf(all rig.Cluster) *rig.Server {
	if all.Leader() == all[1] {
		return all[0].AwaitNewestLevel()
	}
	return all[1].AwaitNewestLevel()
}

func TestSocketCarriesTheStream(t *testing.T) {
	onEachMember(t, func(t *testing.T, r *rig.Server) {
		held, s := r.Acquire("job", time.Hour), openSocket(r)
		s.send(waitOperation(7, "job"), `{"id":8,"acquire":{"names":["`+strings.Repeat("x", 100_000)+`"],"ttl":"1h"}}`)
		s.expect(`"id":8,"failure"`, `"field":"name"`)
		r.DoHTTP(rig.Soon(t), "/v1/locks/release", fmt.Sprintf(`{"name":"job","token":%d}`, held.GetToken()))
		s.expect(`"id":7,"acquire":{"hold":`, `"requestId":"7"`)
		r.DoHTTP(rig.Soon(t), "/v1/locks/recall", `{"name":"job","reason":"deploy"}`)
		s.expect(`"recalls":[{`, `"deploy"`)
		r.DoHTTP(rig.Soon(t), "/v1/locks/force-release", `{"name":"job","by":"ops"}`)
		s.expect(`"losses":[{`, `"cause":"force-released"`)
	})
}

func TestSocketWaitKeepsItsPosition(t *testing.T) {
	onEachMember(t, func(_ *testing.T, r *rig.Server) {
		r.Acquire("job", time.Hour)
		s := openSocket(r)
		s.send(waitOperation(7, "job"))
		time.Sleep(time.Second)
		s.CloseNow()
		time.Sleep(time.Second)
		r.CheckWaiters("job", 1)
	})
}

func TestSocketExplainsItsEnd(t *testing.T) {
	onEachMember(t, func(t *testing.T, r *rig.Server) {
		for want, operations := range map[string][]string{
			"tll: unknown field":             {`{"id":1,"acquire":{"tll":"1s"}}`},
			"invalid JSON":                   {`{`},
			"cannot be combined with":        {`{"id":1,"acquire":{},"release":{}}`},
			"id: must be greater than 0":     {`{"keepAlive":{}}`},
			"operations: must be at most 81": strings.Fields(strings.Repeat(probeOperation+" ", 8193)),
		} {
			s := openSocket(r)
			s.send(operations...)
			s.expectEnd(websocket.StatusPolicyViolation, want, "INVALID_ARGUMENT")
		}
		s := openSocket(r)
		s.Write(t.Context(), websocket.MessageBinary, []byte("{}"))
		s.expectEnd(websocket.StatusUnsupportedData, "must be a text message")
		s = openSocket(r)
		s.send(strings.Repeat(" ", 1<<20))
		s.expectEnd(websocket.StatusMessageTooBig, "must be at most 1048576 bytes", "INVALID_ARGUMENT")
		s = openSocket(r)
		s.send("\xff")
		s.expectEnd(websocket.StatusInvalidFramePayloadData, "must be valid UTF-8")
		synctest.Wait()
		if text := r.DoHTTP(rig.Soon(t), "/metrics", "").Body; !strings.Contains(text, `distlock_refused_total{reason="INVALID_ARGUMENT"} 6`) {
			t.Errorf("want the 6 messages that the gateway has rejected:\n%s", text)
		}
	})
}

func TestSocketChecksTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		openSocket(followerOf(rig.StartThree(t, rig.WithHTTP)), "Distlock-Cluster", "other").expectEnd(websocket.StatusPolicyViolation, "OTHER_CLUSTER")
	})
}

func TestSocketEndsWithItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, rig.WithHTTP)
		r := followerOf(all)
		s := openSocket(r)
		s.send(probeOperation)
		s.expect(`"keepAlive"`)
		if _, err := r.Cluster().TransferLeadership(rig.Soon(t), &pb.TransferLeadershipRequest{}); err != nil {
			t.Fatal(err)
		}
		// The former leader ends the stream with NOT_LEADER, and the follower with OUTCOME_UNKNOWN. Either may be first.
		s.expectEnd(websocket.StatusTryAgainLater, `"code":14`)
		synctest.Wait() // until the follower learns of the election, it relays to the former leader
		s = openSocket(r)
		s.send(probeOperation)
		s.expect(`"keepAlive"`)
	})
}

func TestSocketRejectsOtherOrigins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		for _, header := range [][]string{
			{"Origin", "http://evil.example.com"}, {"Origin", "null"}, {"Origin", "http://127.0.0.1:1"}, {"Sec-Fetch-Site", "cross-site"},
		} {
			if _, code := dialSocket(r, header...); code != http.StatusForbidden {
				t.Errorf("status with %v = %d, want 403", header, code)
			}
		}
		openSocket(r, "Origin", "http://"+r.HTTPAddr().String())
		if got := r.DoHTTP(rig.Soon(t), "/v1/stream", ""); got.Code != http.StatusBadRequest || !strings.Contains(got.Body, "Upgrade: must be websocket") {
			t.Errorf("response without an upgrade = %+v, want an explanation", got)
		}
	})
}

func TestSocketFollowsThePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		openSocket(g.Server, "Authorization", "Bearer wrong").expectEnd(websocket.StatusPolicyViolation, "TOKEN_UNKNOWN")
		ann, op := openSocket(g.Server, "Authorization", "Bearer "+g.Tokens["ann"]), openSocket(g.Server, "Authorization", "Bearer "+g.Tokens["op"])
		ann.send(waitOperation(1, "other/1"))
		ann.expect("token:ann may not acquire")
		ann.send(waitOperation(2, "a/1"))
		ann.expect(`"hold"`)
		op.send(`{"id":1,"forceRelease":{"name":"a/1"}}`)
		op.expect(`"forceRelease":{}`)
		if audit := g.StopAndReadAudit(t); !strings.Contains(audit, `"other/1"`) || !strings.Contains(audit, `"token:op"`) {
			t.Errorf("audit log = %s, want the denial and the break", audit)
		}
		op.expectEnd(websocket.StatusGoingAway, "STOPPING")
	})
}

func TestSocketEndsWithItsJWT(t *testing.T) {
	for _, isRelayed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			issuer := jwttest.Start(t)
			all := rig.StartThree(t, rig.WithHTTP, func(c *server.Config) { c.Issuers = issuer.File })
			r := all.Leader()
			if isRelayed {
				r = followerOf(all)
			}
			s := openSocket(r, "Authorization", "Bearer "+issuer.Token("a", r.Clock.Now()))
			s.send(waitOperation(1, "job"))
			s.expect(`"hold"`)
			if principal := r.Get("job").GetHolders()[0].GetPrincipal(); principal == "anonymous" {
				t.Errorf("principal = %s, want the token's", principal)
			}
			r.Clock.Advance(31 * time.Second)
			s.expectEnd(websocket.StatusPolicyViolation, "TOKEN_EXPIRED")
		})
	}
}

func TestIdleSocketIsPingedAndClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, pings := rig.Start(t, rig.WithHTTP), 0
		ws, _, err := websocket.Dial(t.Context(), "ws://"+r.HTTPAddr().String()+"/v1/stream", &websocket.DialOptions{
			HTTPClient: r.Client(), OnPingReceived: func(context.Context, []byte) bool { pings++; return true },
		})
		if err != nil {
			t.Fatal(err)
		}
		s := testSocket{ws, t}
		for range 3 {
			synctest.Wait()
			r.Clock.Advance(100 * time.Second)
			synctest.Wait()
			s.send(probeOperation)
			s.expect(`"keepAlive"`)
		}
		if pings < 3 {
			t.Errorf("pings = %d, want at least one after each step of the clock", pings)
		}
		synctest.Wait()
		r.Clock.Advance(2 * time.Minute)
		s.expectEnd(websocket.StatusNormalClosure, "idle for 2m0s")
	})
}

func TestSocketThatIsNotReadIsClosed(t *testing.T) {
	onEachMember(t, func(t *testing.T, r *rig.Server) {
		s := openSocket(r)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for id := 1; ; id++ {
			message := fmt.Sprintf(`{"operations":[{"id":%d,"keepAlive":{"leaseIds":[%s9]}}]}`, id, strings.Repeat("9,", 1000))
			if err := s.Write(ctx, websocket.MessageText, []byte(message)); ctx.Err() != nil {
				t.Fatal("the socket is still open")
			} else if err != nil {
				return
			}
		}
	})
}

// renewalOperation renews the given number of unknown leases.
func renewalOperation(id, leases int) string {
	return fmt.Sprintf(`{"id":%d,"keepAlive":{"leaseIds":[%s9999]}}`, id, strings.Repeat("9999,", leases-1))
}

func TestUnreadSocketStopsExecuting(t *testing.T) {
	onEachMember(t, func(t *testing.T, r *rig.Server) {
		s := openSocket(r)
		s.send(renewalOperation(1, 9000), `{"id":2,"acquire":{"names":["job"],"ttl":"1h"}}`)
		time.Sleep(9 * time.Second)
		if holders := r.Get("job").GetHolders(); len(holders) != 0 {
			t.Errorf("holders = %v, want none while the renewal is unread", holders)
		}
		s.expect(`"id":1,"keepAlive"`)
		s.expect(`"id":2,"acquire":{"hold"`)
	})
}

func TestSocketsHaveTheirOwnBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, withEightHTTPConnections)
		var sockets []testSocket
		for range 8 {
			sockets = append(sockets, openSocket(r))
		}
		if _, code := dialSocket(r); code != http.StatusTooManyRequests {
			t.Fatalf("status of the ninth socket = %d, want 429", code)
		}
		r.Acquire("job", time.Hour)
		for request := range 6 {
			beginHTTPWait(r, "job", request+1)
		}
		r.CheckWaiters("job", 6)
		beginHTTP(r, "/v1/leases/keep-alive", "{}").expect(http.StatusOK, "results")
		for _, s := range sockets {
			s.send(probeOperation)
			s.expect(`"keepAlive"`)
		}
		sockets[0].CloseNow()
		time.Sleep(2 * time.Second)
		openSocket(r)
	})
}
