package remote

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
)

func TestDefaultEndpointGetsAdvice(t *testing.T) {
	flags := new(Flags).Add(&cobra.Command{}).Flags()
	for value, want := range map[string]bool{"a.test:50051": true, "localhost:7": true, "localhost:50051": false, "::": false, "http://a.test": false} {
		t.Setenv("DISTLOCK_ADDRESS", value)
		if got := ignoredVariable(flags); (got != "") != want {
			t.Errorf("warning for %s = %q, want one: %t", value, got, want)
		}
	}
	if got := EndpointAdvice(flags, client.ErrUnavailable); !strings.Contains(got, "DISTLOCK_ENDPOINTS") {
		t.Errorf("advice for an outage = %q, want the variable", got)
	}
	if got := EndpointAdvice(flags, client.ErrDenied); got != "" {
		t.Errorf("advice for a denial = %q, want none", got)
	}
	t.Setenv("DISTLOCK_ADDRESS", "a.test:1")
	flags.Set("endpoints", client.DefaultEndpoint)
	if got := EndpointAdvice(flags, client.ErrUnavailable) + ignoredVariable(flags); got != "" {
		t.Errorf("advice with --endpoints = %q, want none", got)
	}
}
