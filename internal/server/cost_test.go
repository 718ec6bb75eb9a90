//go:build full

package server_test

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/gateway"
	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/lease"
)

// costMeter measures the work that calls cause in a server.
type costMeter struct {
	raft.LogStore
	entries, logged atomic.Int64 // replicated log entries; bytes of log output
	audit           string       // path of the audit log
}

// StoreLogs implements raft.LogStore.
func (s *costMeter) StoreLogs(logs []*raft.Log) error {
	s.entries.Add(int64(len(logs)))
	return s.LogStore.StoreLogs(logs)
}

// Write implements io.Writer, for the logger.
func (s *costMeter) Write(line []byte) (int, error) {
	s.logged.Add(int64(len(line)))
	return len(line), nil
}

func (s *costMeter) Sync() error { return nil }

// total returns the costs so far. Allocations are a proxy for work, because reading a lock allocates.
func (s *costMeter) total(t *testing.T) [5]int64 {
	synctest.Wait()
	info, err := os.Stat(s.audit)
	if err != nil {
		t.Fatal(err)
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return [...]int64{s.entries.Load(), s.logged.Load(), info.Size(), int64(m.TotalAlloc), int64(m.Mallocs)}
}

// TestUnauthorizedRequestsAreCheap sends requests up to the documented size limits to every method
// and HTTP route, as a caller without permissions. Their cost in memory, work, audit entries and
// log lines must not depend on the server's state, and they must not write to the replicated log.
func TestUnauthorizedRequestsAreCheap(t *testing.T) {
	defer flag.Set("rapid.checks", flag.Lookup("rapid.checks").Value.String())
	flag.Set("rapid.checks", "4") // each makes about 120 requests
	explore.Check(t, 1, func(rt *rapid.T) {
		var list []unauthorizedCall
		for _, m := range rig.Methods() {
			call := unauthorizedCall{what: string(m.FullName()), req: drawRequest(rt, t, m.Input())}
			call.ask = func(ctx context.Context, r *rig.Server) int { return responseSize(ctx, r, m, call.req) }
			list = append(list, call)
			rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
			if path := rule.GetGet() + rule.GetPost(); path != "" {
				body := ""
				call.what = path
				if rule.GetPost() != "" {
					body = string(gateway.Marshal(call.req))
				} else {
					path += "?" + query(call.req)
				}
				call.ask = func(ctx context.Context, r *rig.Server) int { return len(r.DoHTTPAs(ctx, path, body).Body) }
				list = append(list, call)
			}
		}
		for _, path := range []string{"/", "/livez", "/metrics", "/debug/pprof/cmdline", "/openapi.json", "/v1/none"} {
			list = append(list, unauthorizedCall{what: path, ask: func(ctx context.Context, r *rig.Server) int { r.DoHTTPAs(ctx, path, ""); return 0 }})
		}
		var problems []string
		synctest.Test(t, func(t *testing.T) { problems = findCostlyCalls(t, list) })
		if len(problems) > 0 {
			rt.Fatalf("%s", strings.Join(problems, "\n"))
		}
	})
}

// unauthorizedCall is a request from a caller without permissions.
type unauthorizedCall struct {
	what string
	req  proto.Message
	ask  func(ctx context.Context, r *rig.Server) (answer int) // returns the response size
}

// findCostlyCalls sends the requests to a server with many locks, and reports those that cost too much.
func findCostlyCalls(t *testing.T, list []unauthorizedCall) (problems []string) {
	dir := t.TempDir()
	s := &costMeter{audit: filepath.Join(dir, "audit")}
	policy := filepath.Join(dir, "policy.yaml")
	if err := os.WriteFile(policy, []byte("roles: {}\nbindings: []\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := rig.Start(t, rig.WithHTTP, rig.Durable(filepath.Join(dir, "data")), func(c *server.Config) {
		c.Policy, c.AuditLog, c.Pprof = policy, s.audit, true
		c.AdjustReplica(func(r *replica.Config) {
			r.WrapLog = func(l raft.LogStore) raft.LogStore { s.LogStore = l; return s }
		})
		c.Logger = zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), s, zap.DebugLevel))
	}).AwaitNewestLevel()
	for i := range uint64(heldLeases) {
		op := &lease.AcquireRequest{Caller: lease.Caller{Principal: "token:op"}, TTL: time.Hour, Owner: "op"}
		for n := range 64 {
			op.Names = append(op.Names, fmt.Sprintf("%d/%d", i+1, n))
		}
		if reply, err := r.Manager().Do(rig.Soon(t), op); err != nil || uint64(reply.Hold.Lease) != i+1 || uint64(reply.Hold.Token) != i+1 {
			t.Fatal(reply.Hold, err)
		}
	}
	r.DoHTTP(rig.Soon(t), "/openapi.json", "") // generated on first use
	for i, call := range slices.Concat(list, list) {
		ctx := rig.Soon(t)
		if i >= len(list) {
			ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer dlk_unknown")
		}
		time.Sleep(time.Second) // fake time, so that the audit log skips no entry
		before := s.total(t)
		answer := call.ask(ctx, r)
		after := s.total(t)
		request := sizeOf(call.req)
		for i, c := range []struct {
			of   string
			most int64
		}{
			{"entries of the replicated log", 0},
			{"bytes of the log", 1 << 10},
			{"bytes of the audit", 8 << 10},
			{"bytes of memory", 2<<20 + 50*request},
			{"allocations", 5_000 + request},
		} {
			if used := after[i] - before[i]; used > c.most {
				problems = append(problems, fmt.Sprintf("%s: %d %s, want at most %d, for %d bytes: %.200v", call.what, used, c.of, c.most, request, call.req))
			}
		}
		if most := 8<<10 + 10*request; int64(answer) > most {
			problems = append(problems, fmt.Sprintf("%s: a response of %d bytes, want at most %d, for %d bytes", call.what, answer, most, request))
		}
	}
	return problems
}

// sizeOf returns a request's size in bytes. Each ID in a list counts as 100, because it takes 20
// bytes of JSON and the response may contain an error for it.
func sizeOf(req proto.Message) int64 {
	if req == nil {
		return 0
	}
	n := proto.Size(req)
	req.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.IsList() && f.Kind() == protoreflect.Uint64Kind {
			n += 100 * v.List().Len()
		}
		return true
	})
	return int64(n)
}

// heldLeases is how many leases findCostlyCalls creates, each with 64 locks. Their IDs and tokens
// start at 1.
const heldLeases = 600

// responseSize makes a call, and returns the size of its error or its first response.
func responseSize(ctx context.Context, r *rig.Server, m protoreflect.MethodDescriptor, req proto.Message) int {
	resp, path := rig.NewMessage(r.T, m.Output()).Interface(), fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var err error
	if m.IsStreamingServer() {
		var s grpc.ClientStream
		if s, err = r.Conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, path); err == nil {
			s.SendMsg(req) // RecvMsg returns any error
			s.CloseSend()
			err = s.RecvMsg(resp)
		}
	} else {
		err = r.Conn.Invoke(ctx, path, req, resp)
	}
	if err != nil {
		return proto.Size(status.Convert(err).Proto())
	}
	return proto.Size(resp)
}

// drawRequest returns a random request with strings and lists up to the limits in docs/api.md. It
// may refer to another principal's locks and leases.
func drawRequest(rt *rapid.T, t *testing.T, d protoreflect.MessageDescriptor) proto.Message {
	text := func(most int) protoreflect.Value {
		with := rapid.SampledFrom([]string{"x", "é", "\"", "\x00", "/"}).Draw(rt, "text")
		n := rapid.SampledFrom([]int{0, 1, most}).Draw(rt, "length")
		return protoreflect.ValueOfString(strings.Repeat(with, n/len(with)))
	}
	limits := map[protoreflect.Name]int{"owner": 256, "actor": 256, "by": 256, "metadata": 4 << 10, "principal": 2053, "page_token": 1 << 10}
	m := rig.NewMessage(t, d)
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		most, ok := limits[f.Name()]
		if !ok {
			most = 512
		}
		number := func() uint64 {
			return rapid.SampledFrom([]uint64{0, 1, heldLeases, 1 << 52}).Draw(rt, string(f.Name()))
		}
		switch {
		case f.ContainingOneof() != nil || f.Name() == "distlock": // set with the operations below
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("k").MapKey(), text(most-1))
		case f.IsList() && f.Kind() == protoreflect.StringKind:
			for range rapid.SampledFrom([]int{0, 1, 64}).Draw(rt, "names") {
				m.Mutable(f).List().Append(text(most))
			}
		case f.IsList() && f.Kind() == protoreflect.Uint64Kind:
			n := rapid.SampledFrom([]int{0, 1, 4096}).Draw(rt, string(f.Name()))
			for i := range n {
				m.Mutable(f).List().Append(protoreflect.ValueOfUint64(uint64(1 + i%heldLeases)))
			}
		case f.IsList(): // operations
			for id := range rapid.SampledFrom([]int{1, 5}).Draw(rt, "operations") {
				op, calls := rig.NewMessage(t, f.Message()), f.Message().Oneofs().ByName("call").Fields()
				op.Set(f.Message().Fields().ByName("id"), protoreflect.ValueOfUint64(uint64(id+1)))
				call := calls.Get(rapid.IntRange(0, calls.Len()-1).Draw(rt, "call"))
				op.Set(call, protoreflect.ValueOfMessage(drawRequest(rt, t, call.Message()).ProtoReflect()))
				m.Mutable(f).List().Append(protoreflect.ValueOfMessage(op))
			}
		case f.Name() == "page_token" && rapid.IntRange(0, 3).Draw(rt, "page") > 0: // usually empty, because a random token is rejected immediately
		case f.Kind() == protoreflect.StringKind:
			if m.Set(f, text(most)); f.Name() == "name" || f.Name() == "key" {
				if rapid.Bool().Draw(rt, "held") {
					m.Set(f, protoreflect.ValueOfString(fmt.Sprintf("%d/0", heldLeases)))
				}
			}
		case f.Kind() == protoreflect.Uint64Kind:
			m.Set(f, protoreflect.ValueOfUint64(number()))
		case f.Name() == "page_size":
			m.Set(f, protoreflect.ValueOfInt32(int32(rapid.SampledFrom([]int{0, 1000}).Draw(rt, "page_size"))))
		case f.Kind() == protoreflect.BoolKind:
			m.Set(f, protoreflect.ValueOfBool(rapid.Bool().Draw(rt, string(f.Name()))))
		case f.Message() != nil && f.Message().FullName() == "google.protobuf.Duration":
			m.Set(f, protoreflect.ValueOfMessage(durationpb.New(time.Minute).ProtoReflect()))
		}
	}
	return m.Interface()
}

// query encodes a request as a URL query string.
func query(req proto.Message) string {
	values := make(url.Values)
	req.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		values.Set(f.JSONName(), v.String())
		return true
	})
	return values.Encode()
}
