package issuers

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

// TestDiscovery uses two hosts with the same CA. Only the issuer may ever see the bearer token.
func TestDiscovery(t *testing.T) {
	for _, c := range []struct {
		name, document string // ISSUER and OTHER stand for the hosts' URLs
		trouble        string
		otherRequests  []string
	}{
		{name: "keys at the issuer", document: `{"issuer": "ISSUER", "jwks_uri": "ISSUER/keys"}`},
		{name: "keys elsewhere", document: `{"issuer": "ISSUER", "jwks_uri": "OTHER/keys"}`, otherRequests: []string{""}},
		{name: "Kubernetes", document: `{"issuer": "ISSUER", "jwks_uri": "OTHER/openid/v1/jwks"}`},
		{name: "a redirect", document: `{"issuer": "ISSUER", "jwks_uri": "ISSUER/moved"}`, trouble: "redirects are not followed"},
		{name: "another issuer", document: `{"issuer": "OTHER", "jwks_uri": "OTHER/keys"}`, trouble: "is for the issuer"},
		{name: "plain HTTP", document: `{"issuer": "ISSUER", "jwks_uri": "http://127.0.0.1/keys"}`, trouble: "must be an https:// URL"},
		{name: "too large", document: strings.Repeat(" ", maxResponse+1), trouble: "more than 1 MiB"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				issuer, other := jwttest.Start(t), jwttest.Start(t)
				issuer.Intercept(func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case discoveryPath:
						fmt.Fprint(w, strings.NewReplacer("ISSUER", issuer.URL, "OTHER", other.URL).Replace(c.document))
					case "/moved":
						http.Redirect(w, r, other.URL+"/keys", http.StatusFound)
					default:
						fmt.Fprint(w, jwttest.JWKS(t, issuer.Key))
					}
				})
				issuer.Write("token", issuer.Token("server", inADay()))
				issuer.Trust("ca: ca.crt, token-file: token")
				got := run(t, issuer.File).Status()[0]
				if (got.Keys == 1) != (c.trouble == "") || !strings.Contains(got.Trouble, c.trouble) {
					t.Errorf("Status = %+v, want the trouble %q, or else a key", got, c.trouble)
				}
				if got := other.Requests(); !slices.Equal(got, c.otherRequests) {
					t.Errorf("the other host got the authorization headers %q, want %q", got, c.otherRequests)
				}
			})
		})
	}
}

func TestDiscoveryRereadsItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		first, second := issuer.Token("first", inADay()), issuer.Token("second", inADay())
		issuer.Write("token", first)
		issuer.Trust("ca: ca.crt, token-file: token")
		run(t, issuer.File)
		issuer.Write("token", second)
		advance(refreshInterval)
		if got, want := issuer.Requests(), []string{"Bearer " + first, "Bearer " + first, "Bearer " + second, "Bearer " + second}; !slices.Equal(got, want) {
			t.Errorf("authorization headers = %q, want %q", got, want)
		}
	})
}

func TestDiscoveryVerifiesTheIssuersCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Trust("")
		if got := run(t, issuer.File).Status()[0]; got.Keys != 0 || !strings.Contains(got.Trouble, "certificate") {
			t.Errorf("Status = %+v, want no keys and a certificate error", got)
		}
	})
}

// TestKeysFromTheKubernetesAPI uses an API server whose document names keys at the issuer, as on AKS.
func TestKeysFromTheKubernetesAPI(t *testing.T) {
	for _, c := range []struct {
		name, document string // ISSUER stands for the configured issuer; "" is an outage
		troubles       []string
		wantDialed     bool
	}{
		{name: "the cluster's issuer", document: `{"issuer": "ISSUER", "jwks_uri": "ISSUER/keys"}`},
		{name: "an outage", troubles: []string{"HTTP status 503"}},
		// The issuer is asked, but the cluster's CA does not vouch for it.
		{name: "another issuer", document: `{"issuer": "https://own.test"}`, troubles: []string{`"https://own.test"`, "certificate"}, wantDialed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				api, issuer := jwttest.Start(t), jwttest.Start(t)
				token := api.Token("server", inADay())
				api.Intercept(func(w http.ResponseWriter, r *http.Request) {
					switch {
					case c.document == "":
						jwttest.Down(w, r)
					case r.Header.Get("Authorization") != "Bearer "+token:
						w.WriteHeader(http.StatusUnauthorized)
					case r.URL.Path == discoveryPath:
						fmt.Fprint(w, strings.ReplaceAll(c.document, "ISSUER", issuer.URL))
					case r.URL.Path == kubernetesKeysPath:
						fmt.Fprint(w, jwttest.JWKS(t, issuer.Key))
					}
				})
				issuer.Write("token", token)
				issuer.Trust(fmt.Sprintf("ca: ca.crt, token-file: token, kubernetes-api: %q", api.URL+"/"))
				s := run(t, issuer.File)
				trouble := s.Status()[0].Trouble
				if c.troubles == nil {
					expect(t, s, "a pod's token", issuer.Token("pod", inADay()), accepted)
				}
				for _, want := range c.troubles {
					if !strings.Contains(trouble, want) {
						t.Errorf("trouble = %q, want %q", trouble, want)
					}
				}
				if dialed := strings.Contains(trouble, issuer.URL+discoveryPath); dialed != c.wantDialed {
					t.Errorf("trouble = %q, want a request to the issuer: %v", trouble, c.wantDialed)
				}
				if got := issuer.Requests(); len(got) > 0 {
					t.Errorf("the issuer got the authorization headers %q, want no request", got)
				}
			})
		})
	}
}

func TestKubernetesAPIMistakes(t *testing.T) {
	for fields, want := range map[string]string{
		"kubernetes-api: 'http://api.test'":                   "kubernetes-api must be an https:// URL",
		"kubernetes-api: 'https://api.test?a'":                "kubernetes-api must be an https:// URL",
		"kubernetes-api: 'https://api.test', keys: keys.json": "cannot be combined",
	} {
		_, err := parseEntries([]byte("issuers: [{name: a, issuer: 'https://a.test', audience: a, "+fields+"}]"), ".")
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: error = %v, want %q", fields, err, want)
		}
	}
}
