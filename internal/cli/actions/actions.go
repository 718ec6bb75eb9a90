// Package actions requests OIDC tokens for a GitHub Actions job.
//
//	the job's variables -> Source.Token -> GitHub's token endpoint -> a JWT for client.WithTokenSource
//
// The request token is a secret, because it can obtain JWTs for any audience until the job ends. It
// is sent only to the job's endpoint. Errors never include it, the URL or the response body. The package
// does not hide it from the job's other processes, which have the same variables.
package actions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// GitHub sets these variables in a job that has the permission id-token: write.
const (
	urlVariable   = "ACTIONS_ID_TOKEN_REQUEST_URL"
	tokenVariable = "ACTIONS_ID_TOKEN_REQUEST_TOKEN"
)

const (
	attemptTimeout = 5 * time.Second
	firstPause     = 500 * time.Millisecond // doubles after each attempt
	maxResponse    = 1 << 20
)

// Source requests tokens for one audience.
type Source struct {
	// Dial replaces the network in tests.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	url          string
	requestToken string
}

// Available reports whether this process runs in a job that may request tokens.
func Available() bool { return os.Getenv(urlVariable) != "" && os.Getenv(tokenVariable) != "" }

// FromEnvironment returns the job's Source. It does not use the network.
func FromEnvironment(audience string) (*Source, error) {
	if !Available() {
		return nil, fmt.Errorf("%s and %s must be set; run this in a GitHub Actions job with the permission 'id-token: write'", urlVariable, tokenVariable)
	}
	u, err := url.Parse(os.Getenv(urlVariable))
	if err != nil || !isConfidential(u) {
		return nil, fmt.Errorf("%s must be an https:// URL; leave it as GitHub sets it", urlVariable)
	}
	u.RawQuery = strings.TrimPrefix(u.RawQuery+"&audience="+url.QueryEscape(audience), "&")
	return &Source{url: u.String(), requestToken: os.Getenv(tokenVariable)}, nil
}

// isConfidential reports whether requests to u are encrypted, or stay on this machine.
func isConfidential(u *url.URL) bool {
	isLocal := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Scheme == "https" || (u.Scheme == "http" && isLocal)
}

// Token requests a new JWT. It retries until ctx is done, unless the endpoint rejects the request.
func (s *Source) Token(ctx context.Context) (string, error) {
	for pause := firstPause; ; pause *= 2 {
		token, err := s.request(ctx)
		if err == nil {
			return token, nil
		}
		err = fmt.Errorf("GitHub's token endpoint: %w", err)
		if status, ok := errors.AsType[statusError](err); ok && !status.isTemporary() {
			return "", err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return "", err
		}
	}
}

func (s *Source) request(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url, nil)
	if err != nil {
		return "", errors.New("the URL is invalid")
	}
	req.Header.Set("Authorization", "Bearer "+s.requestToken)
	req.Header.Set("Accept", "application/json")
	// Unlike an http.Client, a Transport follows no redirects, and leaves the URL out of its errors.
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: s.Dial, DisableKeepAlives: true}
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(req)
	if err != nil && ctx.Err() != nil {
		return "", errors.New("no response in time")
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", statusError(resp.StatusCode)
	}
	var body struct{ Value string }
	err = json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&body)
	isJWT := strings.Count(body.Value, ".") == 2 // anything else has no expiry, so the client would never replace it
	if err != nil || !isJWT {
		return "", errors.New("the response contains no token")
	}
	return body.Value, nil
}

// statusError is an HTTP status other than 200.
type statusError int

func (e statusError) isTemporary() bool {
	return e >= 500 || e == http.StatusTooManyRequests || e == http.StatusRequestTimeout
}

// Error implements error.
func (e statusError) Error() string {
	if e == http.StatusUnauthorized || e == http.StatusForbidden {
		return fmt.Sprintf("HTTP status %d; check that the job is still running, and has the permission 'id-token: write'", int(e))
	}
	return fmt.Sprintf("HTTP status %d", int(e))
}
