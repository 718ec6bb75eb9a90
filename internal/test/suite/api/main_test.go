// Package api tests the gRPC, HTTP and original APIs of an assembled server, in process and in
// virtual time: requests, errors, authorization and history.
package api

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
