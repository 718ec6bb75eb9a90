package main

import (
	"encoding/pem"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const rootsNotice = `# Root certificates from Mozilla's NSS trust store, as published in the Go module
# golang.org/x/crypto/x509roots/fallback. The store is subject to the Mozilla Public License 2.0:
# https://mozilla.org/MPL/2.0/
`

// rootCertificates returns the public root certificates in PEM format. go.mod pins their version.
// It omits the roots that Mozilla distrusts after some date, because PEM cannot express that limit.
func rootCertificates() []byte {
	text := []byte(rootsNotice)
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
