package issuers

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/tlsfiles"
	"github.com/distlock/distlock/internal/userfile"
)

const (
	fetchTimeout = 10 * time.Second // for the discovery document and the keys together
	maxResponse  = 1 << 20

	discoveryPath      = "/.well-known/openid-configuration"
	kubernetesKeysPath = "/openid/v1/jwks"
)

// discovery is one OIDC discovery of an issuer's keys.
type discovery struct {
	issuer       string
	base         string // the URL above the discovery document: the issuer, or its API server
	viaAPIServer bool
	token        string // the bearer token for the host of base, or ""
	client       *http.Client
}

// otherIssuerError reports a discovery document that describes another issuer.
type otherIssuerError struct{ issuer string }

func (e *otherIssuerError) Error() string {
	return fmt.Sprintf("the discovery document is for the issuer %.200q: write exactly that in the issuers file", e.issuer)
}

// fetchKeys fetches an issuer's keys. If the API server reports that the issuer is not its own, the
// issuer is asked instead, without the cluster's CA and token. Other failures of the API server do
// not lead there, because a cluster's issuer can be named after a domain that a stranger owns.
func fetchKeys(ctx context.Context, o origin, cfg *Config) (*keySet, error) {
	keys, err := discover(ctx, o, cfg)
	_, isOther := errors.AsType[*otherIssuerError](err)
	if o.apiServer == "" || !isOther {
		return keys, err
	}
	keys, issuerErr := discover(ctx, origin{url: o.url}, cfg)
	if issuerErr != nil {
		return nil, fmt.Errorf("%s: %w (the configured issuer failed too: %w)", o.apiServer, err, issuerErr)
	}
	return keys, nil
}

// discover runs one discovery. It rereads the CA and token files, because they rotate.
func discover(ctx context.Context, o origin, cfg *Config) (*keySet, error) {
	d, err := newDiscovery(o, cfg.Dial)
	if err != nil {
		return nil, err
	}
	defer d.client.CloseIdleConnections()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := cfg.Clock.AfterFunc(fetchTimeout, func() { cancel(fmt.Errorf("no response within %v", fetchTimeout)) })
	defer timeout.Stop()
	address, err := d.keysAddress(ctx)
	if err != nil {
		return nil, err
	}
	text, err := d.get(ctx, address)
	if err != nil {
		return nil, err
	}
	keys, err := parseKeys(text)
	if err != nil {
		return nil, fmt.Errorf("%.200q: %w", address, err)
	}
	return keys, nil
}

func newDiscovery(o origin, dial func(context.Context, string, string) (net.Conn, error)) (*discovery, error) {
	material, err := tlsfiles.Files{CA: o.caFile}.Read()
	if err != nil {
		return nil, err
	}
	base := strings.TrimSuffix(cmp.Or(o.apiServer, o.url), "/")
	d := &discovery{issuer: o.url, base: base, viaAPIServer: o.apiServer != "", client: &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: dial, MaxResponseHeaderBytes: 64 << 10,
			TLSClientConfig: &tls.Config{RootCAs: material.Roots, MinVersion: tls.VersionTLS12},
		},
		// A redirect could take the token to another port or a subdomain, or the request to plain HTTP.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if o.tokenFile != "" {
		d.token, err = userfile.ReadToken(o.tokenFile)
	}
	return d, err
}

// keysAddress returns the address of the issuer's JWKS.
func (d *discovery) keysAddress(ctx context.Context) (string, error) {
	text, err := d.get(ctx, d.base+discoveryPath)
	if err != nil {
		return "", err
	}
	var document struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	err = json.Unmarshal(text, &document)
	switch {
	case err != nil:
		return "", fmt.Errorf("%s is not a discovery document: %w", d.base+discoveryPath, err)
	case document.Issuer != d.issuer:
		return "", &otherIssuerError{document.Issuer}
	case d.viaAPIServer: // pods may be unable to reach its jwks_uri, as on EKS
		return d.base + kubernetesKeysPath, nil
	case !isHTTPS(document.Keys):
		return "", fmt.Errorf("the discovery document's jwks_uri must be an https:// URL, got %.200q", document.Keys)
	}
	// Kubernetes names the API server's external address, which also demands the token. The token
	// is not meant for any address that a document names, but the issuer serves the same keys.
	if d.token != "" && !d.isBaseHost(document.Keys) && strings.HasSuffix(document.Keys, kubernetesKeysPath) {
		return d.base + kubernetesKeysPath, nil
	}
	return document.Keys, nil
}

// isBaseHost reports whether an address has the host and port of the discovery document.
func (d *discovery) isBaseHost(address string) bool {
	hostOf := func(address string) string {
		u, err := url.Parse(address)
		if err != nil {
			return ""
		}
		return strings.TrimSuffix(u.Host, ":443")
	}
	return hostOf(address) == hostOf(d.base)
}

func (d *discovery) get(ctx context.Context, address string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if d.token != "" && d.isBaseHost(address) {
		req.Header.Set("Authorization", "Bearer "+d.token)
	}
	resp, err := d.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%.200q responded with HTTP status %d%s", address, resp.StatusCode, statusAdvice(resp.StatusCode))
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if err != nil {
		return nil, fmt.Errorf("%.200q: %w", address, err)
	}
	if len(text) > maxResponse {
		return nil, fmt.Errorf("%.200q responded with more than %d MiB", address, maxResponse>>20)
	}
	return text, nil
}

func statusAdvice(status int) string {
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return "; check token-file, which is sent only to the issuer's own host, or to kubernetes-api"
	case status/100 == 3:
		return "; redirects are not followed, so set keys to a JWKS file"
	}
	return ""
}
