//go:build full && linux

package faults

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
