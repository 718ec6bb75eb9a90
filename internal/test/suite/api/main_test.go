// Package api tests the gRPC, HTTP and original APIs of an assembled server, in process and in
// virtual time: requests, errors, authorization and history.
package api

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/internal/test/kit/tune"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	goleak.VerifyTestMain(m)
}
