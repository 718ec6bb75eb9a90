//go:build full && linux

package release

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
