package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/distlock/distlock/client"
)

// etcd takes and gives back locks as the mutex of etcd's concurrency package does,
// each worker under a lease of its own, like a session there. Only the wait for a
// lock that is held is left to etcd's Lock service, which has the same keys: for all
// else it costs etcd a fifth more.
func (b *bench) etcd(ctx context.Context, address string) (operation, func(), error) {
	probe, err := b.reach(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	probe.Close()
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx)) // leases are revoked after ctx has ended
	conns, err := b.connect(connected, address, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: b.Timeout, Timeout: b.Timeout}))
	if err != nil {
		disconnect()
		return nil, nil, err
	}
	leases := make([]uint64, b.Workers)
	each := func(ctx context.Context, do func(ctx context.Context, worker int) error) error {
		group, ctx := errgroup.WithContext(ctx) // the first failure ends it: nobody waits for each
		group.SetLimit(64)
		for w := range leases {
			group.Go(func() error {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				// What has begun is heard out: only the answer names a lease that is to
				// be revoked.
				ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.Timeout)
				defer cancel()
				return do(ctx, w)
			})
		}
		return group.Wait()
	}
	done := func() {
		// Also when ctx has ended. A lease takes its locks with it.
		each(context.WithoutCancel(ctx), func(ctx context.Context, worker int) error {
			if leases[worker] == 0 {
				return nil
			}
			_, err := callEtcd(ctx, conns[worker%len(conns)], "/etcdserverpb.Lease/LeaseRevoke", number(1, leases[worker]))
			return err
		})
		disconnect()
	}
	ttl := uint64((b.Duration + patience + client.DefaultTTL) / time.Second) // outlasts the turn, without a renewal
	if err := each(ctx, func(ctx context.Context, worker int) error {
		answer, err := callEtcd(ctx, conns[worker%len(conns)], "/etcdserverpb.Lease/LeaseGrant", number(1, ttl))
		_, leases[worker] = field(answer, 2)
		return err
	}); err != nil {
		done()
		return nil, nil, err
	}
	keys, locks := make([]string, b.Workers), make([][]byte, b.Workers)
	for w, lease := range leases {
		keys[w], locks[w] = lockEtcd(b.lock(w), lease)
	}
	return func(ctx context.Context, worker int) error {
		conn := conns[worker%len(conns)]
		answer, err := callEtcd(ctx, conn, "/etcdserverpb.KV/Txn", locks[worker])
		if err != nil {
			return err
		}
		// Of the last response the range, of that the only pair, and its key.
		for _, number := range []protowire.Number{3, 1, 2, 1} {
			answer, _ = field(answer, number)
		}
		if string(answer) != keys[worker] { // another's is older
			if _, err := callEtcd(ctx, conn, "/v3lockpb.Lock/Lock", slices.Concat(text(1, b.lock(worker)), number(2, leases[worker]))); err != nil {
				return err
			}
		}
		_, err = callEtcd(ctx, conn, "/etcdserverpb.KV/DeleteRange", text(1, keys[worker]))
		return err
	}, done, nil
}

// lockEtcd returns the key of a lease in the queue for a lock, and the transaction
// that puts it there, unless it is there, and reads which is the oldest.
func lockEtcd(name string, lease uint64) (key string, txn []byte) {
	key = fmt.Sprintf("%s/%x", name, lease)
	const create, ascending, byCreation = 1, 1, 2
	absent := slices.Concat(number(2, create), text(3, key), number(5, 0))
	put := slices.Concat(text(1, key), number(3, lease))
	oldest := slices.Concat(text(1, name+"/"), text(2, name+"0"), number(3, 1), number(5, ascending), number(6, byCreation)) // '0' is next to '/'
	return key, slices.Concat(text(1, absent), text(2, text(2, put)), text(2, text(1, oldest)), text(3, text(1, oldest)))
}

// callEtcd calls a method with the fields of its request, and returns those of the
// response. An empty message keeps fields that it does not know: the few of etcd's
// need no generated code.
func callEtcd(ctx context.Context, conn *grpc.ClientConn, method string, request []byte) ([]byte, error) {
	in, out := &emptypb.Empty{}, &emptypb.Empty{}
	in.ProtoReflect().SetUnknown(request)
	err := conn.Invoke(ctx, method, in, out)
	switch s, _ := status.FromError(err); {
	case err == nil:
		return out.ProtoReflect().GetUnknown(), nil
	case ctx.Err() != nil && s.Code() == codes.Canceled:
		return nil, ctx.Err()
	case s.Code() == codes.DeadlineExceeded:
		return nil, errors.New("it does not answer")
	case s.Code() == codes.Unimplemented:
		return nil, errors.New("it speaks gRPC, but is not etcd; is the port right?")
	case s.Code() == codes.Unavailable:
		return nil, errors.New("it does not speak gRPC, or has gone; is that etcd's port for clients, and without TLS?")
	default:
		return nil, errors.New("it refuses: " + s.Message())
	}
}

func number(field protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), v)
}

func text[T string | []byte](field protowire.Number, v T) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), []byte(v))
}

// field returns the last value of a field, which is bytes or a number.
func field(message []byte, wanted protowire.Number) (bytes []byte, n uint64) {
	for len(message) > 0 {
		got, kind, tag := protowire.ConsumeTag(message)
		size := protowire.ConsumeFieldValue(got, kind, message[max(tag, 0):])
		if tag < 0 || size < 0 {
			break
		}
		if value := message[tag:]; got == wanted && kind == protowire.BytesType {
			bytes, _ = protowire.ConsumeBytes(value)
		} else if got == wanted && kind == protowire.VarintType {
			n, _ = protowire.ConsumeVarint(value)
		}
		message = message[tag+size:]
	}
	return bytes, n
}
