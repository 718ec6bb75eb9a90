package issuers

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
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

func newSet(file string) *Set {
	return New(Config{File: file, Clock: clockwork.NewRealClock(), Logger: zap.NewNop(), Dial: memnet.DialContext, Rejected: func(_, _ string) {}})
}

// run loads a file, and returns after the first fetch.
func run(t *testing.T, file string) *Set {
	t.Helper()
	s := newSet(file)
	reload(t, s)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { s.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	synctest.Wait()
	return s
}

func reload(t testing.TB, s *Set) {
	t.Helper()
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
}

func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func inADay() time.Time { return time.Now().Add(24 * time.Hour) }

// The results of expect, other than those of single tests.
const (
	accepted   = "accepted"
	retryLater = "ISSUER_UNAVAILABLE key"
	unknownKey = "TOKEN_INVALID key"
)

// expect checks the result of Verify: accepted, or a reason and the failed check.
func expect(t *testing.T, s *Set, what, token, want string) {
	t.Helper()
	identity, err := s.Verify(token)
	got := accepted
	if rejection, ok := errors.AsType[*auth.AuthError](err); ok {
		got = rejection.Reason + " " + rejection.Check
		if !strings.Contains(err.Error(), "failed the "+rejection.Check+" check") || identity != (auth.Identity{}) {
			t.Errorf("%s: Verify = %+v, %q, want no identity and a message that names the check", what, identity, err)
		}
		for part := range strings.SplitSeq(token, ".") {
			if len(part) > 8 && strings.Contains(err.Error(), part) {
				t.Errorf("%s: the error %q repeats the token", what, err)
			}
		}
	}
	if got != want {
		t.Errorf("%s: Verify = %s (%v), want %s", what, got, err, want)
	}
}

func TestKeyRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		s, next := run(t, issuer.File), jwttest.NewKey(t, "next")
		old, fresh := issuer.Token("a", inADay()), next.Sign(t, issuer.Claims("a", inADay(), nil), nil)
		advance(time.Minute)
		expect(t, s, "the old key", old, accepted)

		issuer.Publish(issuer.Key, next)
		expect(t, s, "a new key", fresh, retryLater)
		synctest.Wait()
		expect(t, s, "the new key, without any delay", fresh, accepted)
		expect(t, s, "the old key while both are published", old, accepted)

		issuer.Publish(next)
		advance(refreshInterval)
		expect(t, s, "a cached token of a removed key", old, retryLater)
		advance(fetchPause)
		expect(t, s, "the removed key after another fetch", old, unknownKey)
		expect(t, s, "the remaining key", fresh, accepted)
	})
}

func TestOutage(t *testing.T) {
	for name, outage := range map[string]http.HandlerFunc{
		"an error":    jwttest.Down,
		"no response": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"garbage":     func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				issuer := jwttest.Start(t)
				s := run(t, issuer.File)
				issuer.Intercept(outage)
				advance(refreshInterval + time.Minute)
				reload(t, s)
				token := issuer.Token("a", inADay())
				expect(t, s, "during the outage", token, accepted)
				if got := s.Status()[0]; got.Keys != 1 || got.Trouble == "" {
					t.Errorf("Status = %+v, want 1 key and the trouble", got)
				}

				restarted := run(t, issuer.File)
				expect(t, restarted, "after a restart", token, retryLater)
				advance(time.Minute)
				expect(t, restarted, "a minute after the restart", token, retryLater)
				issuer.Intercept(nil)
				advance(fetchTimeout + retryInterval)
				expect(t, restarted, "after the outage", token, accepted)
				if got := s.Status()[0]; got.Trouble != "" {
					t.Errorf("Status = %+v, want no trouble", got)
				}
			})
		})
	}
}

func TestUnknownKeyIDsCauseFewFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		s, key := run(t, issuer.File), jwttest.NewKey(t, "")
		issuer.Requests()
		for i := range maxUnknownIDs + 200 {
			key.ID = fmt.Sprint(i)
			expect(t, s, "an unknown key", key.Sign(t, issuer.Claims("a", inADay(), nil), nil), retryLater)
			advance(50 * time.Millisecond)
		}
		if got, most := len(issuer.Requests()), 2*int(time.Minute/fetchPause); got == 0 || got > most {
			t.Errorf("%d requests in a minute, want 1 to %d", got, most)
		}
		if n := len(s.current.Load().issuers[0].source.unknown); n > maxUnknownIDs {
			t.Errorf("%d key IDs are remembered, want at most %d", n, maxUnknownIDs)
		}
	})
}

func TestReloadTakesEffectDespiteTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		s, token := run(t, issuer.File), issuer.Token("a", inADay())
		expect(t, s, "at first", token, accepted)

		issuer.Write("issuers.yaml", "issuers: [{name: test}]")
		if err := s.Reload(); err == nil {
			t.Error("Reload accepted an invalid file")
		}
		expect(t, s, "after a failed reload", token, accepted)

		issuer.Write("issuers.yaml", "issuers: []")
		reload(t, s)
		expect(t, s, "a removed issuer", token, "TOKEN_INVALID issuer")
		issuer.Requests()
		advance(time.Hour)
		if got := issuer.Requests(); len(got) > 0 {
			t.Errorf("a removed issuer got %d requests", len(got))
		}

		issuer.Trust("keys: keys.json")
		issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
		reload(t, s)
		expect(t, s, "a JWKS file", token, accepted)
		issuer.Write("keys.json", jwttest.JWKS(t, jwttest.NewKey(t, "next")))
		reload(t, s)
		expect(t, s, "a key that was removed from the file", token, unknownKey)
	})
}

func TestInvalidFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Write("secret.json", `{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}`)
		issuer.Write("weak.json", `{"keys": [{"kty": "RSA", "e": "AQAB", "n": "`+strings.Repeat("x", 171)+`"}]}`)
		const valid = "name: a, issuer: 'https://a.invalid', audience: b"
		for entries, want := range map[string]string{
			"{name: a, issuer: 'https://a.invalid'}":                  "audience is missing",
			"{name: a, issuer: 'https://a.invalid', audience: ''}":    "audience must not be empty",
			"{name: 'a:b', issuer: 'https://a.invalid', audience: b}": "name must be",
			"{name: a, issuer: 'http://a.invalid', audience: b}":      "needs an https:// issuer",
			"{" + valid + "}, {" + valid + "}":                        "must be unique",
			"{" + valid + ", jwks: a}":                                `unknown key "jwks"`,
			"{" + valid + ", keys: a, ca: b}":                         "only to discovery",
			"{" + valid + ", keys: missing}":                          "issuer a: open ",
			"{" + valid + ", token-file: missing}":                    "issuer a: open ",
			"{" + valid + ", ca: secret.json}":                        "secret.json",
			"{" + valid + ", keys: ca.crt}":                           "not a JWKS",
			"{" + valid + ", keys: secret.json}":                      "no public signing key",
			"{" + valid + ", keys: weak.json}":                        "no public signing key",
		} {
			err := newSet(issuer.Write("issuers.yaml", "issuers: ["+entries+"]")).Reload()
			if err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), issuer.File+":1: ") {
				t.Errorf("%s: Reload = %v, want the file, the line and %q", entries, err, want)
			}
		}
	})
}
