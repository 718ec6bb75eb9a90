//go:build linux && portable

package supervise

import "github.com/distlock/distlock/internal/test/kit/proctest"

func init() { proctest.ReapOrphans() }
