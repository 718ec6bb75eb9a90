package actions

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// startJob starts the mock, and returns a Source that can reach only the in-memory network.
func startJob(t *testing.T, issuer *jwttest.Issuer) (*jwttest.GitHub, *Source) {
	t.Helper()
	listener, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	github := issuer.StartGitHub(listener)
	t.Setenv(urlVariable, github.URL)
	t.Setenv(tokenVariable, jwttest.GitHubRequestToken)
	source, err := FromEnvironment("distlock")
	if err != nil {
		t.Fatal(err)
	}
	source.Dial = memnet.DialContext
	return github, source
}

func TestHoldOutlivesTokensAndAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		github, source := startJob(t, issuer)
		r := rig.Start(t, func(c *server.Config) { c.Issuers, c.Clock = issuer.File, clockwork.NewRealClock() })
		warnings := make(chan client.Warning, 100)
		c, err := client.New([]string{r.Addr().String()}, client.WithTokenSource(source.Token),
			client.WithDialOptions(grpc.WithContextDialer(memnet.Dial)), client.WithOnWarning(func(w client.Warning) { warnings <- w }))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		lock, err := c.Acquire(t.Context(), "deploy")
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(jwttest.GitHubLifetime - time.Second)
		github.Intercept(jwttest.Down)
		time.Sleep(80 * time.Second)
		github.Intercept(nil)
		time.Sleep(3 * jwttest.GitHubLifetime)
		if err := lock.Err(); err != nil || len(warnings) > 0 || github.Issued() != 8 {
			t.Fatalf("after a short outage: error %v, %d warnings, %d tokens; want a held lock, no warning and 8 tokens", err, len(warnings), github.Issued())
		}

		github.Intercept(jwttest.Down)
		w := <-warnings
		if !errors.Is(w.Err, client.ErrTokenExpiring) || !strings.Contains(w.Err.Error(), "HTTP status 503") || time.Until(w.Deadline) < 30*time.Second {
			t.Errorf("in a long outage: warning %v with %v left, want the expiry and its cause at least 30s ahead", w.Err, time.Until(w.Deadline))
		}
		<-lock.Done()
		synctest.Wait()
		for len(warnings) > 0 {
			if w := <-warnings; errors.Is(w.Err, client.ErrTokenExpiring) {
				t.Errorf("second warning %v, want only one", w.Err)
			}
		}
	})
}

func TestFailuresRevealNoSecret(t *testing.T) {
	echo := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(status)
			fmt.Fprint(w, r.Header.Get("Authorization"), r.URL)
		}
	}
	for _, c := range []struct {
		handler http.HandlerFunc
		want    string
		retries bool
	}{
		{echo(http.StatusForbidden), "id-token: write", false},
		{echo(http.StatusFound), "HTTP status 302", false},
		{echo(http.StatusTooManyRequests), "HTTP status 429", true},
		{echo(http.StatusOK), "no token", true},
		{func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"value":"junk"}`) }, "no token", true},
		{func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "no response", true},
		{func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "EOF", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			github, source := startJob(t, jwttest.Start(t))
			github.Intercept(c.handler)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			_, err := source.Token(ctx)
			text := fmt.Sprint(err)
			if !strings.Contains(text, c.want) || strings.Contains(text, jwttest.GitHubRequestToken) || strings.Contains(text, "idtoken") {
				t.Errorf("Token = %v, want %q without the request token or the URL", err, c.want)
			}
			if retried := ctx.Err() != nil; retried != c.retries {
				t.Errorf("%s: retried = %t, want %t", c.want, retried, c.retries)
			}
		})
	}
}

func TestFromEnvironment(t *testing.T) {
	t.Setenv(tokenVariable, "secret")
	for address, want := range map[string]string{
		"https://a.invalid/t?v=2": "https://a.invalid/t?v=2&audience=a%26b",
		"https://a.invalid/t":     "https://a.invalid/t?audience=a%26b",
		"http://a.invalid/t":      "must be an https:// URL",
		"https://a b/":            "must be an https:// URL",
		"":                        "id-token: write",
	} {
		t.Setenv(urlVariable, address)
		source, err := FromEnvironment("a&b")
		got := fmt.Sprint(err)
		if err == nil {
			got = source.url
		}
		if !strings.Contains(got, want) {
			t.Errorf("FromEnvironment with %q = %s, want %s", address, got, want)
		}
	}
}
