package pki

import (
	"crypto/x509"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// peerPrefix is the prefix of the URI that carries a member's name.
const peerPrefix = "distlock://peer/"

// PeerNode returns the member name in a certificate issued by Peer. The certificate must have
// exactly one such name and must not be a CA. The caller must already have verified it against
// peer-ca.crt, as crypto/tls does, because anyone can put any name in a certificate.
func PeerNode(cert *x509.Certificate) (string, bool) {
	if cert == nil || cert.IsCA {
		return "", false
	}
	node := ""
	for _, uri := range cert.URIs {
		if uri.Scheme != "distlock" {
			continue
		}
		name, ok := strings.CutPrefix(uri.String(), peerPrefix)
		if !ok || node != "" || checkNode(name) != nil {
			return "", false
		}
		node = name
	}
	return node, node != ""
}

// reserved lists the file names that a member or client cannot use.
var reserved = []string{"ca", "peer-ca", "server"}

// checkFile validates a file name without its extension.
func checkFile(base string, kind Kind) error {
	switch {
	case kind == KindServer:
		return nil
	case slices.Contains(reserved, strings.ToLower(base)): // the file system may be case-insensitive
		return errorf(ErrInvalid, "the name %q is reserved: choose another", base)
	case len(base) > 128 || !alnum(base[0]):
		return errorf(ErrInvalid, "the name %q is not a valid file name: it must have 1 to 128 characters and begin with a letter or digit", base)
	}
	return nil
}

// checkNode validates a member name.
func checkNode(name string) error {
	if len(name) == 0 || len(name) > 64 || !alnum(name[0]) || !onlyAlnumOr(name, "._-") {
		return errorf(ErrInvalid, "invalid member name %q: use 1 to 64 letters, digits, dots, dashes and underscores, beginning with a letter or digit", name)
	}
	return nil
}

// checkHost validates a host that is not a usable IP address.
func checkHost(host string) error {
	switch ip, err := netip.ParseAddr(host); {
	case err == nil && ip.IsUnspecified():
		return errorf(ErrInvalid, "the host %q is the unspecified address: list the addresses that clients use", host)
	case err == nil:
		return errorf(ErrInvalid, "the host %q has an IPv6 zone, which a certificate cannot contain", host)
	case strings.Contains(host, "*"):
		return errorf(ErrInvalid, "the host %q is a wildcard: list each host", host)
	case strings.ContainsAny(host, ":[]/"):
		return errorf(ErrInvalid, "the host %q must be a DNS name or IP address, without a scheme, brackets or port", host)
	}
	return checkDNS(host)
}

// checkDNS validates a DNS name. It allows underscores because container names use them.
func checkDNS(name string) error {
	labels := strings.Split(name, ".")
	ok := len(name) <= 253
	for _, label := range labels {
		ok = ok && len(label) > 0 && len(label) <= 63 && onlyAlnumOr(label, "-_") && label[0] != '-' && label[len(label)-1] != '-'
	}
	if ok && strings.Trim(labels[len(labels)-1], "0123456789") == "" && len(labels) > 1 {
		ok = false // a truncated IP address
	}
	if !ok {
		return errorf(ErrInvalid, "%q is not a DNS name: use letters, digits and dashes, separated by dots", name)
	}
	return nil
}

// checkSPIFFE parses and validates a workload SPIFFE ID.
func checkSPIFFE(id string) (*url.URL, error) {
	domain, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	ok := len(id) <= 2048 && checkDNS(domain) == nil && domain == strings.ToLower(domain)
	for _, part := range strings.Split(path, "/") {
		ok = ok && len(part) > 0 && part != "." && part != ".." && onlyAlnumOr(part, ".-_")
	}
	if !ok {
		return nil, errorf(ErrInvalid, "%q is not a SPIFFE ID: use spiffe://DOMAIN/PATH, with a lowercase DNS name as DOMAIN and letters, digits, dots, dashes and underscores in PATH", id)
	}
	return &url.URL{Scheme: "spiffe", Host: domain, Path: "/" + path}, nil
}

// onlyAlnumOr reports whether text contains only ASCII letters, digits and bytes from others.
func onlyAlnumOr(text, others string) bool {
	for i := range len(text) {
		if !alnum(text[i]) && strings.IndexByte(others, text[i]) < 0 {
			return false
		}
	}
	return true
}

func alnum(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9'
}
