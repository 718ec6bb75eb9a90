package client

import (
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// AuthFailures counts sustained failures to authenticate at one server.
type AuthFailures struct {
	Reason        string // as in Error.Reason, or CERTIFICATE_REJECTED for a failed TLS handshake
	Count         uint64
	Since, LastAt time.Time
	LastFrom      string // the last client's address
}

func authFailures(f *pb.AuthFailures) AuthFailures {
	return AuthFailures{Reason: f.GetReason(), Count: f.GetCount(), Since: timeOf(f.GetSince()), LastAt: timeOf(f.GetLastAt()), LastFrom: f.GetLastFrom()}
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (f AuthFailures) MarshalJSON() ([]byte, error) {
	return object(field{"reason", f.Reason}, field{"count", f.Count}, timeField("since", f.Since), timeField("lastAt", f.LastAt), field{"lastFrom", f.LastFrom})
}
