package clienttest_test

import "github.com/distlock/distlock/internal/test/kit/testenv"

func init() { testenv.Clean() }
