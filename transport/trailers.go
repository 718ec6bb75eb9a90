package transport

import (
	"encoding/base64"
	"fmt"
	"strings"

	"golang.org/x/net/http2/hpack"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// maxTrailers limits the size of a status in headers. By default, nginx accepts 4 KiB of decoded headers,
// and treats a server that sends more as failed. The remainder is for names and other headers.
const maxTrailers = 4<<10 - 300

// fitTrailers shortens a status that may pass through a proxy. Members and the HTTP gateway get it whole.
func (c *conn) fitTrailers(err error) error {
	if err == nil || c.peer || c.inMemory {
		return err
	}
	s := status.Convert(err).Proto()
	if fitsTrailers(s) {
		return err
	}
	const briefMessage, briefText = 160, 32
	editProblem(s, func(p *pb.Problem) { shrinkProblem(p, fittingProblem) })
	shortenMessage(s, briefMessage)
	if !fitsTrailers(s) {
		editProblem(s, func(p *pb.Problem) {
			shrinkProblem(p, 0)
			truncateStrings(p.ProtoReflect(), briefText)
		})
		shortenMessage(s, 0)
	}
	return status.ErrorProto(s)
}

// fittingProblem is a size of Problem that leaves room for a usual message.
const fittingProblem = 1500

func editProblem(s *spb.Status, edit func(*pb.Problem)) {
	for i, detail := range s.GetDetails() {
		if p := new(pb.Problem); detail.UnmarshalTo(p) == nil {
			edit(p)
			s.Details[i], _ = anypb.New(p) // it has just been decoded
		}
	}
}

// shortenMessage cuts a message until its status fits, but keeps about least bytes. It cuts the middle,
// because a message names the lock first and the cause last.
func shortenMessage(s *spb.Status, least int) {
	whole := s.GetMessage()
	for kept := min(len(whole), maxMessage) * 7 / 8; kept > least && !fitsTrailers(s); kept = kept * 7 / 8 {
		s.Message = strings.ToValidUTF8(whole[:kept/2]+"…"+whole[len(whole)-kept/2:], "")
	}
}

// fitsTrailers measures a status as gRPC sends it: all of it in base64, and its message again, percent-encoded.
func fitsTrailers(s *spb.Status) bool {
	details, _ := proto.Marshal(s) // fails only for invalid UTF-8, and gRPC then omits the details too
	var message []byte
	for _, b := range []byte(s.GetMessage()) {
		if b < ' ' || b > '~' || b == '%' {
			message = fmt.Appendf(message, "%%%02X", b)
		} else {
			message = append(message, b)
		}
	}
	return headerBytes(string(message))+headerBytes(base64.RawStdEncoding.EncodeToString(details)) <= maxTrailers
}

// headerBytes returns the room that nginx needs for a value: the most that its Huffman code could decode to.
func headerBytes(value string) int {
	const shortestCodeBits = 5
	return min(int(hpack.HuffmanEncodeLength(value)), len(value)) * 8 / shortestCodeBits
}
