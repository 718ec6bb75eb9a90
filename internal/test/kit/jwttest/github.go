package jwttest

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"
)

// The job that a GitHub serves.
const (
	GitHubSubject      = "repo:octo-org/octo-repo:ref:refs/heads/main"
	GitHubRequestToken = "request-secret"
	GitHubLifetime     = 5 * time.Minute
)

// GitHub is a mock of the token endpoint of GitHub Actions, as GitHub's OpenID Connect reference
// and its toolkit describe it: a GET with the request token returns {"value": JWT}.
type GitHub struct {
	URL string // the value of ACTIONS_ID_TOKEN_REQUEST_URL

	issuer    *Issuer
	mu        sync.Mutex
	intercept http.HandlerFunc
	issued    int
}

// StartGitHub serves the issuer's tokens over plain HTTP, until the test ends.
func (i *Issuer) StartGitHub(listener net.Listener) *GitHub {
	g := &GitHub{issuer: i}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(g.serve)}}
	server.Start()
	i.t.Cleanup(server.Close)
	g.URL = server.URL + "/idtoken?api-version=2.0"
	return g
}

// Intercept makes a handler answer all requests; nil restores the usual responses.
func (g *GitHub) Intercept(h http.HandlerFunc) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.intercept = h
}

// Issued returns the number of tokens so far.
func (g *GitHub) Issued() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.issued
}

func (g *GitHub) serve(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	intercept := g.intercept
	g.mu.Unlock()
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch {
	case intercept != nil:
		intercept(w, r)
	case !strings.EqualFold(scheme, "bearer") || token != GitHubRequestToken:
		w.WriteHeader(http.StatusUnauthorized)
	case r.Method != http.MethodGet || r.URL.Query().Get("api-version") != "2.0":
		w.WriteHeader(http.StatusBadRequest)
	default:
		json.NewEncoder(w).Encode(map[string]string{"value": g.issue(r.URL.Query().Get("audience"))})
	}
}

func (g *GitHub) issue(audience string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.issued++
	i, now := g.issuer, time.Now()
	return i.Key.Sign(i.t, i.Claims(GitHubSubject, now.Add(GitHubLifetime), Claims{"aud": audience, "iat": now.Unix()}), nil)
}
