package architecture

import (
	"testing"

	"github.com/distlock/distlock/internal/test/kit/tune"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	m.Run()
}
