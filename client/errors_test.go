package client

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestSimplifyStatus checks that gRPC's connection errors are reduced to short messages.
func TestSimplifyStatus(t *testing.T) {
	for message, want := range map[string]string{
		`connection error: desc = "transport: Error while dialing: dial tcp 127.0.0.1:1: connect: connection refused"`:                                                "connection refused",
		`connection error: desc = "transport: Error while dialing: dial tcp [::1]:1: connect: no route to host"`:                                                      "no route to host",
		`connection error: desc = "transport: Error while dialing: dial tcp 10.0.0.1:5: i/o timeout"`:                                                                 "i/o timeout",
		`connection error: desc = "transport: Error while dialing: dial tcp: lookup nohost.invalid on 10.0.0.53:53: no such host"`:                                    "no such host",
		`connection error: desc = "transport: Error while dialing: dial tcp: lookup nohost.invalid: Temporary failure in name resolution"`:                            "Temporary failure in name resolution",
		`connection error: desc = "error reading server preface: http2: failed reading the frame payload: frame header looked like an HTTP/1.1 header"`:               "the server speaks HTTP/1.1, not gRPC; use its gRPC port (--port), not its HTTP address",
		`connection error: desc = "error reading server preface: EOF"`:                                                                                                "the server closed the connection before the gRPC handshake; it may be starting or may require TLS",
		`connection error: desc = "transport: authentication handshake failed: tls: first record does not look like a TLS handshake"`:                                 "the server does not use TLS; remove --tls, --tls-ca, --tls-cert and their environment variables",
		`error reading from server: read tcp 127.0.0.1:1->127.0.0.1:2: read: connection reset by peer`:                                                                "the connection was lost",
		`the stream ended: rpc error: code = Canceled desc = grpc: the client connection is closing`:                                                                  noResponse,
		`connection error: desc = "error reading server preface: read tcp 127.0.0.1:1->127.0.0.1:2: use of closed network connection"`:                                noResponse,
		`unexpected HTTP status code received from server: 404 (Not Found); transport: received unexpected content-type "a/b"\ndata: "c"`:                             "not a gRPC server: unexpected HTTP status code received from server: 404 (Not Found)",
		`rpc error: code = Unavailable desc = connection error: desc = "transport: Error while dialing: dial unix /run/distlock: connect: no such file or directory"`: "no such file or directory",
	} {
		if got, _ := simplifyStatus(status.New(codes.Unavailable, message)); got != want {
			t.Errorf("%s\nbecomes %q, want %q", message, got, want)
		}
	}
	if got, _ := simplifyStatus(status.New(codes.DeadlineExceeded, "context deadline exceeded")); got != noResponse {
		t.Errorf("a deadline becomes %q", got)
	}
}

// TestUnwrapHasNoNilElement checks a rule of package errors.
func TestUnwrapHasNoNilElement(t *testing.T) {
	err := &unavailableError{err: &Error{Message: "connection refused"}}
	if wrapped := err.Unwrap(); len(wrapped) != 1 || slices.Contains(wrapped, nil) {
		t.Errorf("Unwrap = %v, want only the endpoint's error", wrapped)
	}
}
