package grpcfence_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/grpcfence"
)

// A server keeps a document in memory. Bob holds the lock and writes it. Alice, the previous holder,
// writes late and is rejected.
func ExampleInterceptor() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	srv := grpc.NewServer(grpc.UnaryInterceptor(grpcfence.Interceptor{
		Guard:    new(fence.Memory), // suitable because the document is in memory too
		Resource: func(context.Context, string, any) string { return "document" },
	}.Unary()))
	documents := new(documentServer)
	srv.RegisterService(&documentService, documents)
	go srv.Serve(l)
	defer srv.Stop()

	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(grpcfence.UnaryClientInterceptor()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	set := func(pass fence.Pass, text string) error {
		// grpcfence.WithLock does this for a *client.Lock, and stops sending once the lock is known
		// to be lost.
		ctx := grpcfence.WithPass(context.Background(), "document", pass)
		return conn.Invoke(ctx, "/Documents/Set", wrapperspb.String(text), new(emptypb.Empty))
	}

	// In a real program, these come from client.Lock.Pass.
	alice, bob := fence.Pass{Token: 7, Floor: 7}, fence.Pass{Token: 8, Floor: 8}
	fmt.Println("bob:", set(bob, "bob's"))
	var stale *fence.StaleError
	if err := set(alice, "alice's"); errors.As(err, &stale) {
		fmt.Println("alice:", status.Code(err), stale)
	}
	fmt.Println(documents.text)
	// Output:
	// bob: <nil>
	// alice: FailedPrecondition resource "document": token 7 is stale, the resource has seen 8
	// bob's
}

type documentServer struct{ text string }

// Set needs no mutex, because the guard admits one call at a time.
func (s *documentServer) Set(_ context.Context, req *wrapperspb.StringValue) (*emptypb.Empty, error) {
	s.text = req.GetValue()
	return &emptypb.Empty{}, nil
}

// documentService stands in for generated code.
var documentService = grpc.ServiceDesc{ServiceName: "Documents", HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{{
	MethodName: "Set",
	Handler: func(srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		req := new(wrapperspb.StringValue)
		if err := decode(req); err != nil {
			return nil, err
		}
		return interceptor(ctx, req, &grpc.UnaryServerInfo{FullMethod: "/Documents/Set"}, func(ctx context.Context, req any) (any, error) {
			return srv.(*documentServer).Set(ctx, req.(*wrapperspb.StringValue))
		})
	},
}}}
