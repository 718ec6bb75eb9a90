//go:build linux || darwin

package run

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestSignalCommandOnlyDeclaresStandby(t *testing.T) {
	for _, want := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			o, cmd := &runOptions{names: []string{"job"}, signalCommandOnly: want}, &cobra.Command{}
			o.request.Add(cmd.Flags(), client.DefaultTTL)
			if err := o.parse(cmd); err != nil {
				t.Fatal(err)
			}
			var got bool
			record := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if acquire, ok := req.(*pb.AcquireRequest); ok {
					got = acquire.GetStandby()
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			dial := client.WithDialOptions(grpc.WithContextDialer(memnet.Dial), grpc.WithUnaryInterceptor(record))
			c, err := client.New([]string{rig.Start(t).Addr().String()}, client.WithUnary(), dial)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Acquire(t.Context(), "job", o.opts...); err != nil || got != want {
				t.Errorf("standby = %t (%v), want %t", got, err, want)
			}
		})
	}
}
