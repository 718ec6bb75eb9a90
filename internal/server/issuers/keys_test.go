package issuers

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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
