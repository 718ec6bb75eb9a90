package issuers

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

// publishedKey returns the issuer's key with changed fields, as JSON.
func publishedKey(t *testing.T, issuer *jwttest.Issuer, changes jwk) string {
	var set struct{ Keys []jwk }
	if err := json.Unmarshal([]byte(jwttest.JWKS(t, issuer.Key)), &set); err != nil {
		t.Fatal(err)
	}
	maps.Copy(set.Keys[0], changes)
	return string(must(json.Marshal(set.Keys[0])))
}

func TestKeyShapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Trust("keys: keys.json")
		for _, c := range []struct {
			changes jwk
			skipped string
		}{
			{jwk{"use": "jwt-svid"}, ""},
			{jwk{"x5t#S256": strings.Repeat("Tk", 57), "x5t": "YQ=="}, ""},
			{jwk{"x5c": []string{""}, "x5u": "%", "key_ops": []string{"verify", "encrypt"}}, ""},
			{jwk{"x5c": "one string", "n": 7}, ""},
			{jwk{"kty": "RSA", "alg": nil, "e": "AQAB", "n": strings.Repeat("+/", 171) + "=="}, "signature check"},
			{jwk{"use": "x509-svid"}, `its use is "x509-svid"`},
			{jwk{"use": []string{"enc"}}, "its use is"},
			{jwk{"kty": "oct"}, `its kty is "oct"`},
			{jwk{"d": "c2VjcmV0"}, "private key"},
			{jwk{"crv": "P-1"}, "unsupported"},
			{jwk{"x": nil}, "malformed"},
			{jwk{"kty": "OKP", "crv": "X25519"}, "unsupported"},
			{jwk{"kty": "RSA", "e": "AQAB", "n": strings.Repeat("x", 171)}, "1024 bits"},
		} {
			issuer.Write("keys.json", `{"keys": [`+publishedKey(t, issuer, c.changes)+`]}`)
			s := newSet(issuer.File)
			err := s.Reload()
			if err == nil {
				_, err = s.Verify(issuer.Token("a", inADay()))
			}
			if (err == nil) != (c.skipped == "") || !strings.Contains(fmt.Sprint(err), c.skipped) {
				t.Errorf("a key with %v: error = %v, want %q", c.changes, err, c.skipped)
			}
		}
	})
}

func TestSkippedKeysAreReportedOnce(t *testing.T) {
	for _, fields := range []string{"keys: keys.json", "ca: ca.crt"} {
		synctest.Test(t, func(t *testing.T) {
			issuer := jwttest.Start(t)
			good := publishedKey(t, issuer, jwk{"kid": "good"})
			keys := fmt.Sprintf(`{"keys": [%s, %s, %[1]s, 7]}`, good, publishedKey(t, issuer, jwk{"use": "enc"}))
			issuer.Write("keys.json", keys)
			issuer.Intercept(func(w http.ResponseWriter, _ *http.Request) { // both documents in one, which changes at each fetch
				fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %[1]q, "spiffe_sequence": %d, %s`, issuer.URL, time.Now().Unix(), keys[1:])
			})
			issuer.Trust(fields)
			core, logs := observer.New(zap.WarnLevel)
			s := newSet(issuer.File)
			s.cfg.Logger = zap.New(core)
			reload(t, s)
			go s.Run(t.Context())
			token := issuer.Token("a", inADay())
			advance(time.Minute)
			s.Verify(token) // requests a fetch
			reload(t, s)
			advance(time.Hour)

			var got []string
			for _, entry := range logs.All() {
				got = append(got, fmt.Sprint(entry.ContextMap()["key"]))
			}
			if want := "first, good, number 4"; strings.Join(got, ", ") != want {
				t.Errorf("%s: logged keys = %q, want %s", fields, got, want)
			}
			if _, err := s.Verify(token); !strings.Contains(fmt.Sprint(err), `because its use is "enc"`) {
				t.Errorf("%s: Verify = %v, want the reason why the key was skipped", fields, err)
			}
		})
	}
}

// publish makes the issuer serve body as its JWKS.
func publish(issuer *jwttest.Issuer, body string) {
	issuer.Intercept(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == discoveryPath {
			fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": "%[1]s/keys"}`, issuer.URL)
			return
		}
		fmt.Fprint(w, body)
	})
}

func TestOnlyValidDocumentsWithdrawKeys(t *testing.T) {
	for body, withdraws := range map[string]bool{
		`{"keys": []}`: true, `{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}`: true,
		`{}`: false, `null`: false, `{"keys": null}`: false, `{"keys": ["busy"]}`: false, `{"error": "busy"}`: false, `{"keys": [`: false, ``: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			issuer := jwttest.Start(t)
			issuer.Trust("ca: ca.crt")
			s, token := run(t, issuer.File), issuer.Token("a", inADay())
			expect(t, s, "before "+body, token, accepted)
			publish(issuer, body)
			advance(refreshInterval)
			if s.Status()[0].Trouble == "" {
				t.Errorf("%s: the status reports no trouble", body)
			}
			if !withdraws {
				expect(t, s, body, token, accepted)
				return
			}
			expect(t, s, body, token, retryLater)
			advance(fetchPause)
			expect(t, s, body, token, unknownKey)
			publish(issuer, jwttest.JWKS(t, issuer.Key))
			advance(retryInterval)
			expect(t, s, "after "+body, token, accepted)
		})
	}
}

func TestEmptiedFileWithdrawsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Trust("keys: keys.json")
		issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
		s, token := run(t, issuer.File), issuer.Token("a", inADay())
		expect(t, s, "before", token, accepted)
		issuer.Write("keys.json", `{"keys": []}`)
		reload(t, s)
		expect(t, s, "after", token, unknownKey)
	})
}

func TestKeysShareAnIDInAnyOrder(t *testing.T) {
	rsaKey := must(rsa.GenerateKey(rand.Reader, 2048))
	_, edKey, _ := ed25519.GenerateKey(rand.Reader)
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Trust("keys: keys.json")
		signers := []jwttest.Key{
			{ID: "one", Algorithm: jose.RS256, Private: rsaKey}, {ID: "one", Algorithm: jose.PS256, Private: rsaKey},
			{ID: "one", Algorithm: jose.EdDSA, Private: edKey}, jwttest.NewKey(t, "one"),
			{ID: "one", Algorithm: jose.ES384, Private: must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))},
		}
		for _, withAlg := range []bool{true, false} {
			published := slices.Clone(signers)
			for i := 0; i < len(published) && !withAlg; i++ {
				published[i].Algorithm = ""
			}
			for range 2 {
				slices.Reverse(published)
				issuer.Write("keys.json", jwttest.JWKS(t, published...))
				s := run(t, issuer.File)
				for _, key := range signers {
					for _, key.ID = range []string{"one", ""} {
						what := fmt.Sprintf("%s with kid %q, published with alg: %v", key.Algorithm, key.ID, withAlg)
						expect(t, s, what, key.Sign(t, issuer.Claims("a", inADay(), nil), nil), accepted)
					}
				}
			}
		}
	})
}
