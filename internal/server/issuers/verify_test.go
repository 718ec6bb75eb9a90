package issuers

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer, stranger := jwttest.Start(t), jwttest.Start(t)
		rsaKey := jwttest.Key{ID: "rsa", Algorithm: jose.RS256, Private: must(rsa.GenerateKey(rand.Reader, 2048))}
		edKey := jwttest.Key{ID: "ed", Algorithm: jose.EdDSA, Private: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
		issuer.Publish(issuer.Key, rsaKey, edKey)
		s, now := run(t, issuer.File), time.Now()

		valid := issuer.Claims("a", inADay(), nil)
		with := func(claim string, value any) string {
			return issuer.Key.Sign(t, issuer.Claims("a", inADay(), jwttest.Claims{claim: value}), nil)
		}
		encode := base64.RawURLEncoding.EncodeToString
		parts := strings.Split(with("sub", "a"), ".")
		unsigned := func(header string) string { return encode([]byte(header)) + "." + parts[1] }
		mac := hmac.New(sha256.New, must(x509.MarshalPKIXPublicKey(rsaKey.Private.Public())))
		hs256 := unsigned(`{"alg":"HS256","kid":"rsa"}`)
		mac.Write([]byte(hs256))
		ownKey := map[jose.HeaderKey]any{"jku": stranger.URL + "/keys", "x5u": stranger.URL, "jwk": jose.JSONWebKey{Key: stranger.Key.Private.Public()}}

		for _, c := range []struct{ name, token, want string }{
			{"ECDSA", with("sub", "a"), accepted},
			{"RSA", rsaKey.Sign(t, valid, nil), accepted},
			{"Ed25519", edKey.Sign(t, valid, nil), accepted},
			{"alg none", unsigned(`{"alg":"none","kid":"first"}`) + ".", "TOKEN_INVALID algorithm"},
			{"HMAC with the public key", hs256 + "." + encode(mac.Sum(nil)), "TOKEN_INVALID algorithm"},
			{"not the key's algorithm", jwttest.Key{ID: "rsa", Algorithm: jose.PS256, Private: rsaKey.Private}.Sign(t, valid, nil), "TOKEN_INVALID algorithm"},
			{"another key with the same ID", stranger.Key.Sign(t, valid, nil), "TOKEN_INVALID signature"},
			{"a key in the header", stranger.Key.Sign(t, valid, ownKey), "TOKEN_INVALID signature"},
			{"changed claims", parts[0] + "." + strings.Split(with("sub", "b"), ".")[1] + "." + parts[2], "TOKEN_INVALID signature"},
			{"no signature", parts[0] + "." + parts[1] + ".", "TOKEN_INVALID signature"},
			{"another issuer", stranger.Token("a", inADay()), "TOKEN_INVALID issuer"},
			{"a similar issuer", with("iss", issuer.URL+"/"), "TOKEN_INVALID issuer"},
			{"no issuer", with("iss", nil), "TOKEN_INVALID issuer"},
			{"the audience as a string", with("aud", "distlock"), accepted},
			{"several audiences", with("aud", []string{"vault", "distlock"}), accepted},
			{"another audience", with("aud", "distlock2"), "TOKEN_INVALID audience"},
			{"no audience", with("aud", nil), "TOKEN_INVALID audience"},
			{"expired within the leeway", with("exp", now.Unix()-29), accepted},
			{"expired", with("exp", now.Unix()-30), "TOKEN_EXPIRED expiry"},
			{"no expiry", with("exp", nil), "TOKEN_INVALID expiry"},
			{"an expiry in milliseconds", with("exp", now.UnixMilli()), "TOKEN_INVALID expiry"},
			{"future within the leeway", with("nbf", now.Unix()+30), accepted},
			{"future", with("nbf", now.Unix()+31), "TOKEN_INVALID not-before"},
			{"no subject", with("sub", nil), "TOKEN_INVALID subject"},
			{"a long subject", with("sub", strings.Repeat("a", maxSubjectBytes+1)), "TOKEN_INVALID subject"},
			{"a subject that is not UTF-8", with("sub", "a\xff"), "TOKEN_INVALID subject"},
			{"a numeric subject", with("sub", 1), "TOKEN_INVALID format"},
			{"too large", with("padding", strings.Repeat("a", maxTokenBytes)), "TOKEN_INVALID size"},
			{"garbage", "eyJhbGciOi.bm9uc2Vuc2U.bm9uc2Vuc2U", "TOKEN_INVALID format"},
		} {
			expect(t, s, c.name, c.token, c.want)
			expect(t, s, c.name+", again", c.token, c.want)
		}
		advance(time.Minute)
		if got := stranger.Requests(); len(got) > 0 {
			t.Errorf("a host that only tokens name got %d requests", len(got))
		}
	})
}

func TestValidTokenIsVerifiedOnceAndStillExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		s, expires := run(t, issuer.File), time.Now().Add(time.Hour)
		token := issuer.Token("a b", expires)
		got, err := s.Verify(token)
		if err != nil || got.Principal != "jwt:test:a%20b" || got.Issuer != issuer.URL || !got.Expires.Equal(expires.Add(Leeway)) {
			t.Errorf("Verify = %+v, %v, want jwt:test:a%%20b from %s until %v", got, err, issuer.URL, expires.Add(Leeway))
		}
		advance(refreshInterval)
		if s.current.Load().cache.get(token) == nil {
			t.Error("a refresh with the same keys invalidated the cached token")
		}
		if n := testing.AllocsPerRun(100, func() { s.Verify(token) }); n != 0 {
			t.Errorf("a repeated Verify makes %v allocations, want 0", n)
		}
		advance(time.Hour)
		expect(t, s, "a cached token after its expiry", token, "TOKEN_EXPIRED expiry")
	})
}

func TestCacheIsBounded(t *testing.T) {
	var c cache
	now, padding := time.Unix(1000, 0), strings.Repeat("x", maxTokenBytes)
	token := &signedToken{identity: auth.Identity{Expires: now.Add(time.Hour)}}
	for i := range maxCacheBytes/maxTokenBytes + 10 {
		c.put(fmt.Sprint(i, padding), token, now)
	}
	if c.bytes > maxCacheBytes || len(c.tokens) > maxCacheBytes/maxTokenBytes {
		t.Errorf("the cache has %d tokens and %d bytes, want at most %d bytes", len(c.tokens), c.bytes, maxCacheBytes)
	}
	c.put("new", token, now.Add(time.Hour))
	if len(c.tokens) != 1 || c.bytes != len("new") {
		t.Errorf("the cache has %d tokens and %d bytes after the others expired, want only the new one", len(c.tokens), c.bytes)
	}
}

// BenchmarkAuthenticate compares a static token with a JWT of the size that Kubernetes issues.
func BenchmarkAuthenticate(b *testing.B) {
	issuer, clock := jwttest.Start(b), clockwork.NewRealClock()
	issuer.Write("keys.json", jwttest.JWKS(b, issuer.Key))
	issuer.Trust("keys: keys.json")
	s := newSet(issuer.File)
	reload(b, s)
	static, entry := auth.NewToken("ci", inADay())
	authenticator := auth.NewStandard(must(auth.LoadTokens(issuer.Write("tokens", entry.String()), clock)), clock).WithJWTs(s)
	jwt := issuer.Key.Sign(b, issuer.Claims("a", inADay(), jwttest.Claims{"padding": strings.Repeat("a", 650)}), nil)
	for name, token := range map[string]string{"static": static, "jwt": jwt} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(authenticator.Authenticate(auth.Credentials{Token: token}))
			}
		})
	}
}

func TestOnlyAnUnverifiedJWTIsCostly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		authenticator := auth.NewStandard(nil, clockwork.NewRealClock()).WithJWTs(run(t, issuer.File))
		jwt := issuer.Key.Sign(t, issuer.Claims("a", inADay(), nil), nil)
		static, _ := auth.NewToken("ci", inADay())
		if !authenticator.IsCostly(jwt) {
			t.Error("a new JWT is not costly")
		}
		must(authenticator.Authenticate(auth.Credentials{Token: jwt}))
		for name, token := range map[string]string{"a verified JWT": jwt, "a static token": static, "no token": ""} {
			if authenticator.IsCostly(token) {
				t.Errorf("%s is costly", name)
			}
		}
	})
}
