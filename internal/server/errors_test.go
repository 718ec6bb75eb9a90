package server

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
	"google.golang.org/protobuf/reflect/protoregistry"

	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// methods returns all methods of the native API and of the original protocol.
func methods() (list []protoreflect.MethodDescriptor) {
	for _, file := range []protoreflect.FileDescriptor{pb.File_distlock_v1_distlock_proto, original.File_distlock_distlock_proto} {
		for i := range file.Services().Len() {
			for j, of := 0, file.Services().Get(i).Methods(); j < of.Len(); j++ {
				list = append(list, of.Get(j))
			}
		}
	}
	return list
}

func newMessage(t *testing.T, d protoreflect.MessageDescriptor) protoreflect.Message {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return kind.New()
}

func invoke(ctx context.Context, t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor, req protoreflect.Message) error {
	return conn.Invoke(ctx, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()), req.Interface(), newMessage(t, m.Output()).Interface())
}

// TestErrorsNeverRevealUnreadableHolds checks that no call reveals a lock's lease, token or holder to
// a caller without the read verb, whatever other verbs the caller has.
func TestErrorsNeverRevealUnreadableHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startWithPolicy(t, `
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
			if err := g.acquireAndRelease(g.as(t, "token:op"), "x"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := g.leases().Grant(g.as(t, "token:op"), &pb.GrantRequest{Ttl: span(time.Hour)}); err != nil { // make lease IDs differ from tokens
			t.Fatal(err)
		}
		g.lockedBy(t, "token:op", "b/op", "secret/1")
		g.lockedBy(t, "anonymous", "b/anonymous", "secret/2")
		failures := 0
		for _, lock := range []string{"b/op", "b/anonymous"} {
			held := g.holder(t, lock)
			for _, who := range []string{"token:blind", "token:acquires", "token:breaks", "token:nobody"} {
				for _, token := range []uint64{0, 1, held.GetToken()} {
					for _, m := range methods() {
						if m.IsStreamingServer() {
							continue
						}
						req := newMessage(t, m.Input())
						for i, fields := 0, m.Input().Fields(); i < fields.Len(); i++ {
							switch f := fields.Get(i); f.Name() {
							case "names":
								req.Mutable(f).List().Append(protoreflect.ValueOfString(lock))
							case "name", "key":
								req.Set(f, protoreflect.ValueOfString(lock))
							case "token":
								req.Set(f, protoreflect.ValueOfUint64(token))
							case "ttl":
								req.Set(f, protoreflect.ValueOfMessage(span(time.Minute).ProtoReflect()))
							}
						}
						err := invoke(g.as(t, who), t, g.conn, m, req)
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
			if now := g.holder(t, lock); now.GetToken() != held.GetToken() {
				t.Errorf("%s was taken from its holder", lock)
			}
		}
		if failures < 200 {
			t.Errorf("%d errors", failures)
		}
	})
}

// lockedBy acquires locks under an explicit lease.
func (g *authRig) lockedBy(t *testing.T, who string, names ...string) {
	t.Helper()
	lease, err := g.leases().Grant(g.as(t, who), &pb.GrantRequest{Ttl: span(time.Hour), Owner: "hidden"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.locks().Acquire(g.as(t, who), &pb.AcquireRequest{Names: names, LeaseId: lease.GetLeaseId(), RequestId: 1, Actor: "hidden", Metadata: map[string]string{"k": "hidden"}}); err != nil {
		t.Fatal(err)
	}
}

// holder returns the holder of a lock.
func (g *authRig) holder(t *testing.T, name string) *pb.Holder {
	t.Helper()
	resp, err := g.locks().Get(g.as(t, "token:op"), &pb.GetRequest{Name: name})
	if err != nil || len(resp.GetLock().GetHolders()) != 1 {
		t.Fatal(resp, err)
	}
	return resp.GetLock().GetHolders()[0]
}
