package gateway

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// FuzzTokens checks that validTokens agrees with json.Decoder.
func FuzzTokens(f *testing.F) {
	for _, text := range []string{` {"a\\" : [1.5e3,-0 , true,false,null,{}],` + "\n" + `"\u00e9\"é,":""} `, `7`, `null`, `"\ud800"`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if !utf8.Valid(text) || !json.Valid(text) {
			return
		}
		ours, theirs := tokensOf(text), json.NewDecoder(bytes.NewReader(text))
		theirs.UseNumber()
		for {
			if got, want := ours.More(), theirs.More(); got != want {
				t.Fatalf("More at byte %d = %v, want %v", ours.InputOffset(), got, want)
			}
			got, gotErr := ours.Token()
			want, wantErr := theirs.Token()
			if got != want || (gotErr == nil) != (wantErr == nil) {
				t.Fatalf("Token = %#v, %v; want %#v, %v", got, gotErr, want, wantErr)
			}
			if wantErr != nil {
				return
			}
		}
	})
}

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
