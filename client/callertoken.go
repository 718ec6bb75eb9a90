package client

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// A caller's context may carry a bearer token in its outgoing gRPC metadata, usually for another service.
// A unary call presents it as its own, which some programs rely on. The client drops it in two cases:
//
//   - The client has its own token, and the server rejects a call with two.
//   - The call serves an operation on the stream, which has the client's identity.

const authorizationKey = "authorization"

// isBearer reports whether the server takes an authorization header for a bearer token. It ignores other schemes.
func isBearer(header string) bool {
	scheme, _, hasScheme := strings.Cut(header, " ")
	return !hasScheme || strings.EqualFold(scheme, "Bearer")
}

func hasCallerToken(ctx context.Context) bool {
	return slices.ContainsFunc(metadata.ValueFromOutgoingContext(ctx, authorizationKey), isBearer)
}

func withoutCallerToken(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx) // a copy
	md[authorizationKey] = slices.DeleteFunc(md[authorizationKey], isBearer)
	return metadata.NewOutgoingContext(ctx, md)
}

// withOneToken drops the caller's token if the client has its own.
func (cs *connections) withOneToken(ctx context.Context) context.Context {
	if cs.token == nil || !hasCallerToken(ctx) {
		return ctx
	}
	return withoutCallerToken(ctx)
}

// withStreamIdentity drops the caller's token, unless the client has no stream.
func (cs *connections) withStreamIdentity(ctx context.Context) context.Context {
	if cs.unary || !hasCallerToken(ctx) {
		return ctx
	}
	if conn, _ := cs.snapshot(); conn != nil && conn.noStream.Load() {
		return ctx
	}
	return withoutCallerToken(ctx)
}

// adviseOnCallerToken explains a rejection of the credentials if they came from the context.
func adviseOnCallerToken(ctx context.Context, err error) error {
	if status.Code(err) != codes.Unauthenticated || !hasCallerToken(ctx) {
		return err
	}
	rejection := status.Convert(err).Proto()
	rejection.Message += "; the token came from the context's gRPC metadata, so if it is for another service, pass a context without it"
	return status.ErrorProto(rejection)
}
