//go:build linux || darwin

package run

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
