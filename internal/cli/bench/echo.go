package bench

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"sync"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// echoServer responds immediately and does no work. It measures the cost of gRPC itself,
// with the real message types.
type echoServer struct {
	pb.UnimplementedLockServiceServer
	pb.UnimplementedStreamServiceServer
}

func (echoServer) Release(context.Context, *pb.ReleaseRequest) (*pb.ReleaseResponse, error) {
	return &pb.ReleaseResponse{}, nil
}

func (echoServer) Multiplex(s grpc.BidiStreamingServer[pb.MultiplexRequest, pb.MultiplexResponse]) error {
	done := &pb.Answer_Release{Release: &pb.ReleaseResponse{}}
	for {
		msg, err := s.Recv()
		if err != nil {
			return err
		}
		out := &pb.MultiplexResponse{Answers: make([]*pb.Answer, len(msg.GetOperations()))}
		for i, op := range msg.GetOperations() {
			out.Answers[i] = &pb.Answer{Id: op.GetId(), Result: done}
		}
		if err := s.Send(out); err != nil {
			return err
		}
	}
}

// ServeEcho serves the echo and its metrics on two free ports, and writes both addresses to
// out. It runs until ctx is done or in reaches EOF. The parent process holds in open, so the
// echo exits with its parent even if the parent is killed.
func ServeEcho(ctx context.Context, in io.Reader, out io.Writer) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	metrics, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer metrics.Close()
	go http.Serve(metrics, promhttp.Handler())
	s := grpc.NewServer()
	pb.RegisterLockServiceServer(s, echoServer{})
	pb.RegisterStreamServiceServer(s, echoServer{})
	defer context.AfterFunc(ctx, s.Stop)()
	go func() {
		io.Copy(io.Discard, in)
		s.Stop()
	}()
	if _, err := fmt.Fprintln(out, l.Addr(), metrics.Addr()); err != nil {
		return err
	}
	return s.Serve(l)
}

// startEcho starts the echo in a separate process, like a real server. The returned function
// stops the process and waits for it to exit.
func (b *bench) startEcho(ctx context.Context) (address, metrics string, end func(), err error) {
	cmd := exec.CommandContext(ctx, b.Echo[0], b.Echo[1:]...)
	in, err := cmd.StdinPipe()
	if err != nil {
		return "", "", nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", "", nil, err
	}
	if err := cmd.Start(); err != nil {
		return "", "", nil, fmt.Errorf("cannot start the echo process: %w", err)
	}
	end = func() {
		in.Close()
		cmd.Wait()
	}
	if _, err := fmt.Fscanln(out, &address, &metrics); err != nil {
		end()
		return "", "", nil, fmt.Errorf("cannot read the address of the echo process: %w", err)
	}
	return address, "http://" + metrics, end, nil
}

// echoes returns two contenders whose operation is a pair of echoes, like an acquire
// and its release: one makes unary calls, the other shares a stream per connection.
func (b *bench) echoes(ctx context.Context, address, metrics string) ([]contender, error) {
	if b.Metrics == "" { // there is nothing to compare the echo's usage with
		metrics = ""
	}
	conns, err := b.connect(ctx, address)
	if err != nil {
		return nil, err
	}
	var calls []pb.LockServiceClient
	var streams []*echoStream
	for _, conn := range conns {
		calls = append(calls, pb.NewLockServiceClient(conn))
		rpc, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
		if err != nil {
			return nil, err
		}
		e := &echoStream{waits: make(map[uint64]chan struct{}), wake: make(chan struct{}, 1)}
		go e.send(ctx, rpc)
		go e.receive(rpc)
		streams = append(streams, e)
	}
	pair := func(by string, echo func(ctx context.Context, worker int, r *pb.ReleaseRequest) error) contender {
		return contender{what: "pair of bare echoes, " + by, metrics: metrics, open: func(context.Context) (operation, func(), error) {
			return func(ctx context.Context, worker int) error {
				err := echo(ctx, worker, &pb.ReleaseRequest{LeaseId: 123456, Token: 123456})
				if err == nil {
					err = echo(ctx, worker, &pb.ReleaseRequest{LeaseId: 123456, Token: 123456})
				}
				return err
			}, func() {}, nil
		}}
	}
	return []contender{
		pair("unary", func(ctx context.Context, worker int, r *pb.ReleaseRequest) error {
			_, err := calls[worker%len(calls)].Release(ctx, r)
			return err
		}),
		pair("stream", func(ctx context.Context, worker int, r *pb.ReleaseRequest) error {
			return streams[worker%len(streams)].do(ctx, r)
		}),
	}, nil
}

// echoStream batches concurrent calls, as the client does.
type echoStream struct {
	wake chan struct{}

	mu    sync.Mutex
	last  uint64
	queue []*pb.Operation
	waits map[uint64]chan struct{}
}

func (e *echoStream) do(ctx context.Context, r *pb.ReleaseRequest) error {
	done := make(chan struct{}, 1)
	e.mu.Lock()
	e.last++
	e.waits[e.last] = done
	e.queue = append(e.queue, &pb.Operation{Id: e.last, Call: &pb.Operation_Release{Release: r}})
	e.mu.Unlock()
	select {
	case e.wake <- struct{}{}:
	default:
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *echoStream) send(ctx context.Context, rpc multiplexClient) {
	for {
		select {
		case <-e.wake:
		case <-ctx.Done():
			return
		}
		e.mu.Lock()
		queue := e.queue
		e.queue = nil
		e.mu.Unlock()
		if len(queue) > 0 && rpc.Send(&pb.MultiplexRequest{Operations: queue}) != nil {
			return
		}
	}
}

func (e *echoStream) receive(rpc multiplexClient) {
	for {
		msg, err := rpc.Recv()
		if err != nil {
			return
		}
		e.mu.Lock()
		for _, a := range msg.GetAnswers() {
			e.waits[a.GetId()] <- struct{}{}
			delete(e.waits, a.GetId())
		}
		e.mu.Unlock()
	}
}
