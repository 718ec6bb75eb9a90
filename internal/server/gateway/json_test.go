package gateway

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// BenchmarkPair converts the messages of one acquisition and release.
func BenchmarkPair(b *testing.B) {
	request := []byte(`{"operations":[{"id":1,"acquire":{"names":["orders/42"],"ttl":"30s","owner":"host:4711","mode":"exclusive","waitForever":true,
"requestId":"9007199254740993","attempt":1,"holdLimits":true}},{"id":2,"release":{"name":"orders/42","token":1234567,"leaseId":1234567}}]}`)
	hold := &pb.Hold{Token: 1234567, LeaseId: 1234567, Ttl: durationpb.New(30 * time.Second), GrantedAt: timestamppb.Now()}
	hold.Locks = []*pb.HeldLock{{Name: "orders/42"}}
	response := &pb.MultiplexResponse{Answers: []*pb.Answer{
		{Id: 1, Result: &pb.Answer_Acquire{Acquire: &pb.AcquireResponse{Hold: hold}}}, {Id: 2, Result: &pb.Answer_Release{Release: &pb.ReleaseResponse{}}},
	}}
	for b.Loop() {
		if err := Unmarshal(b.Context(), request, new(pb.MultiplexRequest)); err != nil {
			b.Fatal(err)
		}
		Marshal(response)
	}
}
