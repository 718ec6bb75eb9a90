//go:build linux

package main

import (
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

func TestRootCertificates(t *testing.T) {
	included := make(map[string]bool)
	var names []string
	for block, rest := pem.Decode(rootCertificates()); block != nil; block, rest = pem.Decode(rest) {
		included[string(block.Bytes)] = true
		names = append(names, must(x509.ParseCertificate(block.Bytes)).Subject.CommonName)
	}
	contains(t, strings.Join(names, "\n"), "Amazon Root CA 1", "GTS Root R1", "DigiCert Global Root G2", "ISRG Root X1")
	for root := range bundle.Roots() {
		if root.Constraint != nil && included[string(root.Certificate)] {
			t.Errorf("%s is included without its constraint", must(x509.ParseCertificate(root.Certificate)).Subject)
		}
	}
}
