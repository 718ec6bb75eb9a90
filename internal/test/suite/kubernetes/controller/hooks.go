//go:build recipe

// The tests build this file together with the controller in docs/recipes.md.
package main

import (
	"io"
	"os"
	"time"

	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"

	// These imports keep the recipe's dependencies in go.mod.
	_ "github.com/distlock/distlock/client"
	_ "sigs.k8s.io/controller-runtime/pkg/log/zap"
)

// newManager is ctrl.NewManager with free loopback ports, and the shutdown timeout in $SHUTDOWN_TIMEOUT.
func newManager(config *rest.Config, options ctrl.Options) (ctrl.Manager, error) {
	timeout, err := time.ParseDuration(os.Getenv("SHUTDOWN_TIMEOUT"))
	if err != nil {
		return nil, err
	}
	options.GracefulShutdownTimeout = &timeout
	options.Metrics.BindAddress = "127.0.0.1:0"
	if options.HealthProbeBindAddress != "" {
		options.HealthProbeBindAddress = "127.0.0.1:0"
	}
	return ctrl.NewManager(config, options)
}

// work stands in for a slow reconciliation. It returns when standard input is closed.
func work() { io.Copy(io.Discard, os.Stdin) }
