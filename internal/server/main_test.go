package server

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/internal/test/kit/tune"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	goleak.VerifyTestMain(m)
}
