//go:build !linux

package main

import (
	"context"
	"errors"
)

func (*runOptions) run(context.Context) error { return errors.New("distlock run requires Linux") }
