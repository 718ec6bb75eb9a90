//go:build full && linux

package e2e

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
