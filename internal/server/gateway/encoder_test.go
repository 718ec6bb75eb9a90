package gateway

import (
	"strings"
	"testing"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

type fakeConn struct{ isClosed bool }

func (c *fakeConn) Close() error {
	c.isClosed = true
	return nil
}

func TestEncoderClosesTheLargestReader(t *testing.T) {
	e := newEncoder()
	var small, large, late fakeConn
	releases := []func(){e.hold(&small, maxUnread/4), e.hold(&large, maxUnread/4), e.hold(&large, maxUnread/4), e.hold(&late, maxUnread/3)}
	if small.isClosed || !large.isClosed || late.isClosed {
		t.Errorf("closed: small %v, large %v, late %v; want only large", small.isClosed, large.isClosed, late.isClosed)
	}
	for _, release := range releases {
		release()
	}
	if e.total != 0 || len(e.unread) != 0 {
		t.Errorf("%d bytes of %d connections are counted at the end, want none", e.total, len(e.unread))
	}
}

func TestDecodingStopsInAnOverlongList(t *testing.T) {
	var req pb.MultiplexRequest
	err := Unmarshal(t.Context(), []byte(`{"operations":[`+strings.Repeat("{},", 2*maxItems)+`{}]}`), &req)
	if err == nil || len(req.GetOperations()) > maxItems {
		t.Errorf("decoded %d operations, error %v; want an error after %d", len(req.GetOperations()), err, maxItems)
	}
}
