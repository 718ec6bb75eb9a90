package gateway

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Own rejects cross-origin browser requests. It also defends against DNS rebinding, in which
// another site points its own name at this server. TLS would detect that, so only plaintext
// requests must have a Host of localhost, an IP address, or one of hosts.
func Own(hosts []string, next http.Handler) http.Handler { return guard(hosts, sameOrigin, next) }

// Linked is like Own, but allows other sites to link to the page. The page must contain no data
// itself, and do nothing without user action.
func Linked(hosts []string, next http.Handler) http.Handler {
	return guard(hosts, func(r *http.Request) bool {
		return sameOrigin(r) || r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
	}, next)
}

func guard(hosts []string, allowed func(*http.Request) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := hostOf(r.Host); {
		case r.TLS == nil && !isKnownHost(name, hosts):
			reject(w, http.StatusForbidden, "Host", "%.100q is not a known name of this server; see --http-host", name)
		case !allowed(r):
			reject(w, http.StatusForbidden, "Origin", "cross-origin requests are not allowed")
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// hostOf returns a Host header without its port.
func hostOf(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return strings.Trim(host, "[]")
}

func isKnownHost(name string, hosts []string) bool {
	if _, err := netip.ParseAddr(name); err == nil || strings.EqualFold(name, "localhost") {
		return true
	}
	return slices.ContainsFunc(hosts, func(h string) bool { return strings.EqualFold(h, name) })
}

// sameOrigin reports whether the request has no browser header that marks it as cross-origin.
// Other clients send neither header. Browsers send Sec-Fetch-Site to localhost and over TLS. It
// takes precedence, because TLS may terminate at a proxy that has a different host name.
func sameOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin", "none":
		return true
	case "":
	default:
		return false
	}
	for _, origin := range r.Header.Values("Origin") {
		u, err := url.Parse(origin)
		if err != nil || u.Scheme != "https" && r.TLS != nil || !strings.EqualFold(u.Host, r.Host) {
			return false
		}
	}
	return true
}
