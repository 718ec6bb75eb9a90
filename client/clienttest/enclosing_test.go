package clienttest_test

import (
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

func TestClientFromEnvNamesEnclosingRuns(t *testing.T) {
	s := clienttest.Start(t)
	t.Setenv("DISTLOCK_ENDPOINTS", s.Endpoint)
	t.Setenv("DISTLOCK_HELD", "1 2 \"a\"\n")
	fromEnv, err := client.NewFromEnv(client.WithClock(s.Clock))
	if err != nil {
		t.Fatal(err)
	}
	defer fromEnv.Close()
	for name, c := range map[string]struct {
		*client.Client
		want string
	}{"NewFromEnv": {fromEnv, "2/0061"}, "New": {s.Client(t), ""}} {
		lock, err := c.Acquire(t.Context(), name, client.Value("first"))
		if err != nil {
			t.Fatal(err)
		}
		check := func(value string) {
			t.Helper()
			k, err := c.Get(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			if h := k.Holders[0]; h.Metadata["distlock.enclosing"] != c.want || h.Value() != value {
				t.Errorf("%s: metadata = %q, want the enclosing holds %q and the value %q", name, h.Metadata, c.want, value)
			}
		}
		check("first")
		if err := lock.SetMetadata(t.Context(), map[string]string{"value": "second"}); err != nil {
			t.Fatal(err)
		}
		check("second")
	}
}
