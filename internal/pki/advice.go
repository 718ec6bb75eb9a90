package pki

import (
	"crypto/x509"
	"slices"
	"strings"
)

// ReissueAdvice says how to replace a server's certificate with one for the same hosts and any
// additional ones. The command lists every host, because the server.crt next to the CA may have
// been issued for another member.
func ReissueAdvice(c *x509.Certificate, additional ...string) string {
	hosts := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	hosts = append(hosts, additional...)
	// The certificate may come from an untrusted server, and the command is pasted into a shell.
	isInvalid := func(host string) bool { return (&request{hosts: []string{host}}).addHosts() != nil }
	if c.Subject.CommonName != serverCommonName || slices.ContainsFunc(hosts, isInvalid) {
		return "have its CA issue a new certificate for " + strings.Join(hosts, ", ") + ", and install it on the server"
	}
	return "run distlock cert server --renew --add-host " + strings.Join(hosts, ",") + " where you keep the CA, and copy both files to the server"
}
