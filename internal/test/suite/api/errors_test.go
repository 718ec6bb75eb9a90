package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func invoke(ctx context.Context, t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor, req protoreflect.Message) error {
	return conn.Invoke(ctx, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()), req.Interface(), rig.NewMessage(t, m.Output()).Interface())
}

// TestErrorsNeverRevealUnreadableHolds checks that no call reveals a lock's lease, token or holder to
// a caller without the read verb, whatever other verbs the caller has.
func TestErrorsNeverRevealUnreadableHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, `
roles:
  blind: {rules: [{prefix: "b/", allow: [acquire, watch, force, declare]}]}
  acquires: {rules: [{prefix: "b/", allow: [acquire]}]}
  breaks: {rules: [{prefix: "b/", allow: [force]}]}
  all: {rules: [{prefix: "", allow: [acquire, read]}]}
bindings:
  - {role: blind, principals: ["token:blind"]}
  - {role: acquires, principals: ["token:acquires"]}
  - {role: breaks, principals: ["token:breaks"]}
  - {role: all, principals: [anonymous]}
  - {role: operator, principals: ["token:op"]}
`, "blind", "acquires", "breaks", "nobody", "op")
		for range 150 { // advance the counters, so that the hidden numbers are distinctive
			if err := acquireAndRelease(g.Server, g.As(t, "token:op"), "x"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := g.Leases().Grant(g.As(t, "token:op"), &pb.GrantRequest{Ttl: rig.Span(time.Hour)}); err != nil { // make lease IDs differ from tokens
			t.Fatal(err)
		}
		lockedBy(g, t, "token:op", "b/op", "secret/1")
		lockedBy(g, t, "anonymous", "b/anonymous", "secret/2")
		failures := 0
		for _, lock := range []string{"b/op", "b/anonymous"} {
			held := holderOf(g, t, lock)
			for _, who := range []string{"token:blind", "token:acquires", "token:breaks", "token:nobody"} {
				for _, token := range []uint64{0, 1, held.GetToken()} {
					for _, m := range rig.Methods() {
						if m.IsStreamingServer() {
							continue
						}
						req := rig.NewMessage(t, m.Input())
						for i, fields := 0, m.Input().Fields(); i < fields.Len(); i++ {
							switch f := fields.Get(i); f.Name() {
							case "names":
								req.Mutable(f).List().Append(protoreflect.ValueOfString(lock))
							case "name", "key":
								req.Set(f, protoreflect.ValueOfString(lock))
							case "token":
								req.Set(f, protoreflect.ValueOfUint64(token))
							case "ttl":
								req.Set(f, protoreflect.ValueOfMessage(rig.Span(time.Minute).ProtoReflect()))
							}
						}
						err := invoke(g.As(t, who), t, g.Conn, m, req)
						if err == nil {
							continue
						}
						failures++
						hidden := []string{fmt.Sprint(held.GetLeaseId()), "hidden", "secret/", "token:op"}
						if token != held.GetToken() {
							hidden = append(hidden, fmt.Sprint(held.GetToken()))
						}
						text := fmt.Sprint(err, status.Convert(err).Details())
						if i := slices.IndexFunc(hidden, func(s string) bool { return strings.Contains(text, s) }); i >= 0 {
							t.Errorf("%s by %s, with token %d, reveals %s: %s", m.FullName(), who, token, hidden[i], text)
						}
					}
				}
			}
			if now := holderOf(g, t, lock); now.GetToken() != held.GetToken() {
				t.Errorf("%s was taken from its holder", lock)
			}
		}
		if failures < 200 {
			t.Errorf("%d errors", failures)
		}
	})
}

// lockedBy acquires locks under an explicit lease.
func lockedBy(g *rig.AuthServer, t *testing.T, who string, names ...string) {
	t.Helper()
	lease, err := g.Leases().Grant(g.As(t, who), &pb.GrantRequest{Ttl: rig.Span(time.Hour), Owner: "hidden"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.Locks().Acquire(g.As(t, who), &pb.AcquireRequest{Names: names, LeaseId: lease.GetLeaseId(), RequestId: 1, Actor: "hidden", Metadata: map[string]string{"k": "hidden"}}); err != nil {
		t.Fatal(err)
	}
}

// holderOf returns the holder of a lock.
func holderOf(g *rig.AuthServer, t *testing.T, name string) *pb.Holder {
	t.Helper()
	resp, err := g.Locks().Get(g.As(t, "token:op"), &pb.GetRequest{Name: name})
	if err != nil || len(resp.GetLock().GetHolders()) != 1 {
		t.Fatal(resp, err)
	}
	return resp.GetLock().GetHolders()[0]
}
