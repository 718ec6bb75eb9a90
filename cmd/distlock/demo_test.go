package main

import (
	"strings"
	"testing"
)

// TestDemoWithoutDataDirectories checks what happens on Windows.
func TestDemoWithoutDataDirectories(t *testing.T) {
	defer func(was bool) { demoSupported = was }(demoSupported)
	demoSupported = false
	cmd := demoCommand()
	cmd.SetContext(t.Context())
	if err := cmd.RunE(cmd, nil); err == nil || !strings.HasSuffix(err.Error(), "run it in WSL or Docker") {
		t.Errorf("demo = %v, want advice to use WSL or Docker", err)
	}
}
