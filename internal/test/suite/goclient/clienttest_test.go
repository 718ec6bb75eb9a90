package goclient

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestClienttestMatchesAnInMemoryServer keeps the server that clienttest assembles from drifting away from the real one.
func TestClienttestMatchesAnInMemoryServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		srv, err := server.New(server.Config{Listener: listener, InMemory: true, Clock: clockwork.NewFakeClock()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(context.Background())
		ended := make(chan error)
		go func() { ended <- srv.Run(ctx) }()
		t.Cleanup(func() { stop(); <-ended })

		got, want := describeServer(t, clienttest.StartInBubble(t).Endpoint), describeServer(t, listener.Addr().String())
		if got != want {
			t.Errorf("clienttest responds with\n%s\nwant\n%s", got, want)
		}
	})
}

// describeServer returns what a server says about itself, and its responses to requests beyond its limits.
func describeServer(t *testing.T, endpoint string) string {
	c, ctx := connect(t, endpoint), t.Context()
	acquire(t, c, "a")
	synctest.Wait()
	health, err := c.Admin().Health(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	if i := slices.IndexFunc(health.Usage, func(u client.Usage) bool { return u.Of == "files" }); i >= 0 {
		health.Usage[i].Used = 0 // other tests open files too
	}
	var text strings.Builder
	fmt.Fprintln(&text, health)
	fmt.Fprintln(&text, fmt.Sprint(c.Admin().Status(ctx)))
	fmt.Fprintln(&text, fmt.Sprint(c.Admin().WhoAmI(ctx)))
	fmt.Fprintln(&text, fmt.Sprint(c.Expectations(ctx)))
	fmt.Fprintln(&text, fmt.Sprint(c.History(ctx, "a")))
	for _, ttl := range []time.Duration{time.Millisecond, 1000 * time.Hour} {
		_, err := c.Acquire(ctx, "b", client.TTL(ttl))
		fmt.Fprintln(&text, err)
	}
	_, tooLarge := c.Acquire(ctx, "b", client.Value(strings.Repeat("x", 2<<20)))
	// A request's size depends on its random ID, so compare only the limit.
	limit, _, _ := strings.Cut(fmt.Sprint(tooLarge), ", got ")
	fmt.Fprintln(&text, limit)
	return strings.ReplaceAll(text.String(), endpoint, "ENDPOINT")
}
