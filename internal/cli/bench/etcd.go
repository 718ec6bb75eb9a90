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

// etcd acquires and releases locks like the mutex in etcd's concurrency package. Each worker
// has its own lease, like a session in that package. etcd's Lock service, which uses the same
// keys, is called only to wait for a held lock, because it otherwise costs etcd 20% more.
func (b *bench) etcd(ctx context.Context, address string) (operation, func(), error) {
	probe, err := b.dialPeer(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	probe.Close()
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx)) // leases are revoked after ctx is done
	conns, err := b.connect(connected, address, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: b.Timeout, Timeout: b.Timeout}))
	if err != nil {
		disconnect()
		return nil, nil, err
	}
	leases := make([]uint64, b.Workers)
	each := func(ctx context.Context, do func(ctx context.Context, worker int) error) error {
		group, ctx := errgroup.WithContext(ctx) // stop at the first failure instead of timing out on every call
		group.SetLimit(64)
		for w := range leases {
			group.Go(func() error {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				// Let a started call finish, because only its response has the ID of the
				// lease that must be revoked.
				ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.Timeout)
				defer cancel()
				return do(ctx, w)
			})
		}
		return group.Wait()
	}
	done := func() {
		// Revoke the leases even if ctx is done. That also releases their locks.
		each(context.WithoutCancel(ctx), func(ctx context.Context, worker int) error {
			if leases[worker] == 0 {
				return nil
			}
			_, err := callEtcd(ctx, conns[worker%len(conns)], "/etcdserverpb.Lease/LeaseRevoke", varintField(1, leases[worker]))
			return err
		})
		disconnect()
	}
	ttl := uint64((b.Duration + maxOvertime + client.DefaultTTL) / time.Second) // outlasts the round without renewal
	if err := each(ctx, func(ctx context.Context, worker int) error {
		response, err := callEtcd(ctx, conns[worker%len(conns)], "/etcdserverpb.Lease/LeaseGrant", varintField(1, ttl))
		_, leases[worker] = lastField(response, 2)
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
		response, err := callEtcd(ctx, conn, "/etcdserverpb.KV/Txn", locks[worker])
		if err != nil {
			return err
		}
		// Extract the key of the only key-value pair in the last response's range.
		for _, number := range []protowire.Number{3, 1, 2, 1} {
			response, _ = lastField(response, number)
		}
		if string(response) != keys[worker] { // another worker's key is older
			if _, err := callEtcd(ctx, conn, "/v3lockpb.Lock/Lock", slices.Concat(bytesField(1, b.lock(worker)), varintField(2, leases[worker]))); err != nil {
				return err
			}
		}
		_, err = callEtcd(ctx, conn, "/etcdserverpb.KV/DeleteRange", bytesField(1, keys[worker]))
		return err
	}, done, nil
}

// lockEtcd returns a lease's key in a lock's queue, and a transaction that creates the key if
// it is absent and reads the oldest key in the queue.
func lockEtcd(name string, lease uint64) (key string, txn []byte) {
	key = fmt.Sprintf("%s/%x", name, lease)
	const create, ascending, byCreation = 1, 1, 2
	absent := slices.Concat(varintField(2, create), bytesField(3, key), varintField(5, 0))
	put := slices.Concat(bytesField(1, key), varintField(3, lease))
	oldest := slices.Concat(bytesField(1, name+"/"), bytesField(2, name+"0"), varintField(3, 1), varintField(5, ascending), varintField(6, byCreation)) // '0' follows '/'
	return key, slices.Concat(bytesField(1, absent), bytesField(2, bytesField(2, put)), bytesField(2, bytesField(1, oldest)), bytesField(3, bytesField(1, oldest)))
}

// callEtcd calls a method with an encoded request and returns the encoded response. It carries
// both as the unknown fields of an empty message, which avoids generated code for etcd's API.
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
		return nil, errors.New("timed out waiting for a response")
	case s.Code() == codes.Unimplemented:
		return nil, errors.New("this gRPC server is not etcd; check the port")
	case s.Code() == codes.Unavailable:
		return nil, errors.New("not a gRPC server, or it has stopped; check that this is etcd's client port and that TLS is off")
	default:
		return nil, errors.New("request rejected: " + s.Message())
	}
}

func varintField(field protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), v)
}

func bytesField[T string | []byte](field protowire.Number, v T) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), []byte(v))
}

// lastField returns the last value of a bytes or varint field.
func lastField(message []byte, wanted protowire.Number) (bytes []byte, n uint64) {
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
