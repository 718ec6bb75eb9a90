//go:build full

package main

import (
	"context"

	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/featurelevel"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func init() {
	// oldlevel makes the server report the last level without reasons for breaks.
	commands["oldlevel"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		proxy(ts, func(_ context.Context, method string, request []byte, call func([]byte) ([]byte, error)) ([]byte, error) {
			response, err := call(request)
			var s pb.StatusResponse
			if err != nil || method != pb.ClusterService_Status_FullMethodName || proto.Unmarshal(response, &s) != nil {
				return response, err
			}
			s.Level = featurelevel.BreakReasons - 1
			return proto.Marshal(&s)
		})
	}
}
