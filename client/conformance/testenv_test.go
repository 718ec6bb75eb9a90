//go:build unix

package conformance

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
