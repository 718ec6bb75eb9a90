package client

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distlock/distlock/internal/server/gateway"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// pageToken matches the fields that the client omits, because it fetches all pages.
var pageToken = regexp.MustCompile(`"(nextPage|continue)Token":"[^"]*",`)

// repeatedFilter matches the fields that the client only checks against its request, and a page's progress.
var repeatedFilter = regexp.MustCompile(`,"(filter|contains|searchedTo)":"[^"]*"`)

// TestJSONMatchesGateway checks that the client's types marshal to the same JSON as the HTTP
// gateway produces for the corresponding messages, whichever fields are set.
func TestJSONMatchesGateway(t *testing.T) {
	for _, try := range []struct {
		msg     proto.Message
		convert func(proto.Message) any
	}{
		{&pb.Lock{}, func(m proto.Message) any { return lockInfo(m.(*pb.Lock)) }},
		{&pb.ExplainResponse{}, func(m proto.Message) any { return explanation(m.(*pb.ExplainResponse)) }},
		{&pb.Lease{}, func(m proto.Message) any { return leaseInfo(m.(*pb.Lease)) }},
		{&pb.Event{}, func(m proto.Message) any { return event(m.(*pb.Event)) }},
		{&pb.CheckTokenResponse{}, func(m proto.Message) any { return tokenCheck(m.(*pb.CheckTokenResponse)) }},
		{&pb.StatusResponse{}, func(m proto.Message) any { return statusOf(m.(*pb.StatusResponse)) }},
		{&pb.HealthResponse{}, func(m proto.Message) any { return healthOf(m.(*pb.HealthResponse)) }},
		{&pb.Obstacle{}, func(m proto.Message) any { return obstacle(m.(*pb.Obstacle)) }},
		{&pb.ContentionResponse{Total: &pb.ContentionRow{}}, func(m proto.Message) any { return contentionOf(m.(*pb.ContentionResponse)) }},
		{&pb.HistoryResponse{}, func(m proto.Message) any {
			resp := m.(*pb.HistoryResponse)
			h := History{Entries: mapSlice(resp.GetEntries(), historyEntry), ClosedPeriods: mapSlice(resp.GetClosedPeriods(), historyClosedPeriod)}
			h.addCoverage(resp)
			return h
		}},
	} {
		full := try.msg.ProtoReflect().New().Interface()
		n := int64(0)
		fillIn(full.ProtoReflect(), &n)
		for what, m := range map[string]proto.Message{"empty": try.msg, "full": full} {
			want := pageToken.ReplaceAll(gateway.Marshal(m), nil)
			want = repeatedFilter.ReplaceAll(want, nil)
			got, err := json.Marshal(try.convert(m))
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(got, want) {
				t.Errorf("%s %T:\n%s, want\n%s", what, m, got, want)
			}
			var any map[string]any
			if err := json.Unmarshal(got, &any); err != nil {
				t.Errorf("%s %T: %v", what, m, err)
			}
		}
	}
}

// TestJSONKeepsText checks that names with special characters survive a round trip.
func TestJSONKeepsText(t *testing.T) {
	name := "a\"<&>\\\x01\u2028é"
	text, err := json.Marshal(LockInfo{Name: name})
	if err != nil {
		t.Fatal(err)
	}
	var got struct{ Name string }
	if err := json.Unmarshal(text, &got); err != nil || got.Name != name {
		t.Errorf("%q, %v of %s", got.Name, err, text)
	}
}

// fillIn sets every field of a message to a distinct value.
func fillIn(m protoreflect.Message, n *int64) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("key").MapKey(), protoreflect.ValueOfString("value"))
		case f.IsList():
			list := m.Mutable(f).List()
			for range 2 {
				if f.Message() != nil {
					fillIn(list.AppendMutable().Message(), n)
				} else {
					list.Append(value(f, n))
				}
			}
		case f.Message() != nil:
			fillIn(m.Mutable(f).Message(), n)
		default:
			m.Set(f, value(f, n))
		}
	}
}

func value(f protoreflect.FieldDescriptor, n *int64) protoreflect.Value {
	*n++
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(fmt.Sprint("text ", *n))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(1 + *n%int64(f.Enum().Values().Len()-1)))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(*n))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(*n)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(*n))
	}
	return protoreflect.ValueOfUint64(uint64(*n))
}
