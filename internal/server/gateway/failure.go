package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"

	"github.com/distlock/distlock/proto/reason"
)

// statuses maps gRPC codes to HTTP statuses, as specified by google.rpc.Code.
var statuses = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.FailedPrecondition: http.StatusBadRequest, codes.OutOfRange: http.StatusBadRequest,
	codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden, codes.NotFound: http.StatusNotFound,
	codes.Aborted: http.StatusConflict, codes.AlreadyExists: http.StatusConflict, codes.ResourceExhausted: http.StatusTooManyRequests,
	codes.Canceled: 499, codes.Unavailable: http.StatusServiceUnavailable, codes.DeadlineExceeded: http.StatusGatewayTimeout,
	codes.Unimplemented: http.StatusNotImplemented,
}

// errorStatuses returns every status other than 200 that a call with the right HTTP method can get.
func errorStatuses() []int {
	all := slices.Collect(maps.Values(statuses))
	all = append(all, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusInternalServerError)
	slices.Sort(all)
	return slices.Compact(all)
}

// failureOf converts an error to the API's Failure message, which streams use too.
func failureOf(err error) *pb.Failure {
	if own, ok := errors.AsType[*FieldError](err); ok {
		return invalidFailure(own)
	}
	if errors.Is(err, context.Canceled) {
		err = status.FromContextError(err).Err()
	}
	s := status.Convert(err)
	f := &pb.Failure{Code: int32(s.Code()), Message: s.Message()}
	for _, d := range s.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			f.Reason, f.Metadata = d.GetReason(), d.GetMetadata()
		case *pb.Problem:
			f.Problem = d
		}
	}
	switch {
	case f.Reason != "":
	case s.Code() == codes.Unavailable: // the connection to the gRPC server was lost
		f.Reason = reason.OutcomeUnknown
	case s.Code() == codes.Canceled:
		f.Reason = reason.Canceled
	default:
		f.Reason = reason.Internal
	}
	return f
}

func invalidFailure(e *FieldError) *pb.Failure {
	return &pb.Failure{Code: int32(codes.InvalidArgument), Message: e.Error(), Reason: reason.InvalidArgument, Problem: &pb.Problem{Reason: reason.InvalidArgument, Field: e.Field}}
}

// Fail writes an error response for a gRPC status or a *FieldError.
func Fail(w http.ResponseWriter, err error) {
	var own *FieldError
	if errors.As(err, &own) {
		reject(w, http.StatusBadRequest, own.Field, "%s", own.Msg)
		return
	}
	f := failureOf(err)
	code, ok := statuses[codes.Code(f.GetCode())]
	if !ok {
		code = http.StatusInternalServerError
	}
	if code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	write(w, code, append(Marshal(f), '\n'))
}

// reject writes an error response for a request that never reaches the gRPC server.
func reject(w http.ResponseWriter, code int, field, format string, args ...any) {
	countRejection(w, reason.InvalidArgument)
	write(w, code, append(Marshal(invalidFailure(&FieldError{field, fmt.Sprintf(format, args...)})), '\n'))
}

// rejectExhausted is like reject, for a request that exceeds a limit.
func rejectExhausted(w http.ResponseWriter, message string) {
	f := &pb.Failure{Code: int32(codes.ResourceExhausted), Message: message, Reason: reason.ResourceExhausted}
	countRejection(w, f.Reason)
	write(w, http.StatusTooManyRequests, append(Marshal(f), '\n'))
}

func countRejection(w http.ResponseWriter, why string) {
	if a, ok := w.(*responseWriter); ok {
		a.refused(why)
	}
}
