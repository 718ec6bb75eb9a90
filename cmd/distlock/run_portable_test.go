//go:build linux && portable

package main

import "github.com/distlock/distlock/internal/test/kit/proctest"

func init() { proctest.ReapOrphans() }
