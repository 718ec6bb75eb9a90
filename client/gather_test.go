package client

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestGatheredMessagesStayWithinTheirLimit queues many operations at once, as a client does after it has reconnected.
func TestGatheredMessagesStayWithinTheirLimit(t *testing.T) {
	text := strings.Repeat("x", 256)
	slots := slices.Repeat([]string{text[:40]}, 256)
	for name, op := range map[string]*pb.Operation{
		"slots":   {Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Slots: slots}}},
		"replace": {Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Replace: &pb.Replacement{By: text, Reason: text}}}},
		"outcome": {Call: &pb.Operation_Release{Release: &pb.ReleaseRequest{Outcome: &pb.Outcome{Detail: text}}}},
	} {
		s := &stream{queue: slices.Repeat([]*pb.Operation{op}, maxGathered)}
		if size := proto.Size(s.gather()); size > maxMessage+maxOnStream {
			t.Errorf("%s: the message has %d bytes, want at most %d", name, size, maxMessage+maxOnStream)
		}
	}
}
