package transport

import (
	"errors"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// statusOnlyManager reports that it is the leader, ignores refusals, and panics on any other call.
type statusOnlyManager struct{ Manager }

func (statusOnlyManager) Status() lease.Status {
	return lease.Status{Leader: true, Level: machine.NewestLevel}
}

func (statusOnlyManager) CountRefusal(lease.Operation, string) {}

// TestPermissionComesBeforeWork checks that an unauthorized call is denied and audited before
// any lock is read.
func TestPermissionComesBeforeWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, audited := serveDenyAll(t, statusOnlyManager{})
		refused := 0
		for m := range r.methods(t) {
			switch m.FullName() {
			case "distlock.v1.LockService.Release", "distlock.v1.LockService.Abandon", "distlock.v1.LeaseService.KeepAlive",
				"distlock.v1.LeaseService.Revoke", "distlock.v1.LeaseService.Get", "distlock.v1.LeaseService.List",
				"distlock.v1.StreamService.Multiplex": // always allowed for the caller's own leases
				continue
			case "distlock.v1.ClusterService.Status", "distlock.v1.ClusterService.WhoAmI": // open to any caller
				continue
			}
			if strings.HasPrefix(string(m.FullName()), "grpc.") { // also open to any caller
				continue
			}
			req := newMessage(t, m.Input())
			for i, fields := 0, m.Input().Fields(); i < fields.Len(); i++ {
				switch f := fields.Get(i); {
				case f.Name() == "names":
					req.Mutable(f).List().Append(protoreflect.ValueOfString("a"))
				case f.Name() == "name" || f.Name() == "key":
					req.Set(f, protoreflect.ValueOfString("a"))
				}
			}
			refused++
			if err := invoke(t, r.conn, m, req.Interface()); status.Code(err) != codes.PermissionDenied {
				t.Errorf("%s: %v", m.FullName(), err)
			}
			time.Sleep(2 * time.Minute) // fake time; the audit log only counts denials that come faster
		}
		if n := strings.Count(audited(), `"reason":"PERMISSION_DENIED"`); refused < 20 || n != refused {
			t.Errorf("%d lines in the audit for %d refusals", n, refused)
		}
	})
}

// TestLongTextIsRejectedFirst checks that an oversized string in any field of any method or stream
// operation is rejected before authorization, so that neither the response nor the audit log
// echoes it.
func TestLongTextIsRejectedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, audited := serveDenyAll(t, startManager(t))
		asked := 0
		check := func(what protoreflect.FullName, in protoreflect.MessageDescriptor, ask func(proto.Message) error) {
			for field, req := range withLongText(t, in) {
				asked++
				err := ask(req)
				if p := problemIn(status.Convert(err)); status.Code(err) != codes.InvalidArgument || p.GetField() != field || len(err.Error()) > 200 {
					t.Errorf("%s with a long %s: %.300v", what, field, err)
				}
			}
		}
		for m := range r.methods(t) {
			if m.FullName() != "grpc.health.v1.Health.Check" { // its response does not echo the name
				check(m.FullName(), m.Input(), func(req proto.Message) error { return invoke(t, r.conn, m, req) })
			}
		}
		s, err := pb.NewStreamServiceClient(r.conn).Multiplex(callContext(t))
		if err != nil {
			t.Fatal(err)
		}
		for i, calls := 0, (&pb.Operation{}).ProtoReflect().Descriptor().Oneofs().ByName("call").Fields(); i < calls.Len(); i++ {
			check(calls.Get(i).FullName(), calls.Get(i).Message(), func(req proto.Message) error {
				op := &pb.Operation{Id: 1}
				op.ProtoReflect().Set(calls.Get(i), protoreflect.ValueOfMessage(req.ProtoReflect()))
				if err := s.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{op}}); err != nil {
					return err
				}
				resp, err := s.Recv()
				if err != nil {
					return err
				}
				f := resp.GetAnswers()[0].GetFailure()
				refusal, err := status.New(codes.Code(f.GetCode()), f.GetMessage()).WithDetails(f.GetProblem())
				if err != nil {
					return err
				}
				return refusal.Err()
			})
		}
		if asked < 50 {
			t.Errorf("only %d fields were tried", asked)
		}
		if text := audited(); text != "" {
			t.Errorf("the audit has %.300s", text)
		}
	})
}

// serveDenyAll serves with a policy that allows nothing. audited closes the audit log and returns it.
func serveDenyAll(t *testing.T, m Manager) (r *rig, audited func() string) {
	path := filepath.Join(t.TempDir(), "audit")
	audit, err := auth.OpenAudit(path, clockwork.NewRealClock(), zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	nothing, err := auth.Parse([]byte("roles: {}\nbindings: []\n"))
	if err != nil {
		t.Fatal(err)
	}
	return serve(t, Config{Manager: m, Access: Access{Policy: func() *auth.Policy { return nothing }, Audit: audit}}), func() string {
		t.Helper()
		err := audit.Close(t.Context())
		text, err2 := os.ReadFile(path)
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
}

// methods returns all of the server's methods.
func (r *rig) methods(t *testing.T) iter.Seq[protoreflect.MethodDescriptor] {
	return func(yield func(protoreflect.MethodDescriptor) bool) {
		for service := range r.grpc.GetServiceInfo() {
			d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
			if err != nil {
				t.Fatal(err)
			}
			for i, list := 0, d.(protoreflect.ServiceDescriptor).Methods(); i < list.Len(); i++ {
				if !yield(list.Get(i)) {
					return
				}
			}
		}
	}
}

func newMessage(t *testing.T, d protoreflect.MessageDescriptor) protoreflect.Message {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return kind.New()
}

// withLongText returns one message per string field of d, keyed by field name, with nearly 1 MB
// in that field.
func withLongText(t *testing.T, d protoreflect.MessageDescriptor) map[string]proto.Message {
	long := protoreflect.ValueOfString(strings.Repeat("x", 1_000_000))
	list := make(map[string]proto.Message)
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		m := newMessage(t, d)
		name := string(f.Name())
		switch {
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("k").MapKey(), long)
		case f.Kind() == protoreflect.StringKind && f.IsList():
			name = strings.TrimSuffix(name, "s")
			m.Mutable(f).List().Append(long)
		case f.Kind() == protoreflect.StringKind:
			m.Set(f, long)
		default:
			continue
		}
		list[name] = m.Interface()
	}
	return list
}

// invoke makes a call and returns its error.
func invoke(t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor, req proto.Message) error {
	resp, path := newMessage(t, m.Output()).Interface(), "/"+string(m.Parent().FullName())+"/"+string(m.Name())
	if !m.IsStreamingServer() {
		return conn.Invoke(callContext(t), path, req, resp)
	}
	s, err := conn.NewStream(callContext(t), &grpc.StreamDesc{ServerStreams: true, ClientStreams: m.IsStreamingClient()}, path)
	if err == nil {
		err = s.SendMsg(req)
	}
	if err != nil {
		return err
	}
	return s.RecvMsg(resp)
}
