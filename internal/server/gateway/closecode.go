package gateway

import (
	"errors"

	"github.com/coder/websocket"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/proto/reason"
)

// closeError is an error that ends a socket with a specific status code.
type closeError struct {
	error
	code websocket.StatusCode
}

// Unwrap is for errors.As.
func (e *closeError) Unwrap() error { return e.error }

// closeCodeOf returns the status code (RFC 6455, section 7.4) for the error that ends a socket.
func closeCodeOf(err error) websocket.StatusCode {
	if own, ok := errors.AsType[*closeError](err); ok {
		return own.code
	}
	failure := failureOf(err)
	switch code := codes.Code(failure.GetCode()); {
	case failure.GetReason() == reason.Stopping:
		return websocket.StatusGoingAway
	case code == codes.Unavailable, code == codes.ResourceExhausted, code == codes.DeadlineExceeded:
		return websocket.StatusTryAgainLater
	case failure.GetReason() == reason.Internal:
		return websocket.StatusInternalError
	}
	return websocket.StatusPolicyViolation
}
