package pki

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/userfile"
)

// State says whether a certificate can be used.
type State string

// The states of a certificate.
const (
	StateValid    State = "valid"
	StateExpired  State = "expired"
	StateNotYet   State = "not yet valid"
	StateWrongKey State = "wrong key"      // the key file does not match the certificate
	StateNoCert   State = "no certificate" // a lone key, or a file without a certificate
)

// Info describes a certificate. For a file without one, only File, Kind and State are set.
type Info struct {
	File        string    `json:"file"`
	Kind        Kind      `json:"kind"`
	State       State     `json:"state"`
	Names       []string  `json:"names,omitempty"` // DNS names, IP addresses and URIs, or a CA's subject
	Issuer      string    `json:"issuer,omitempty"`
	From        time.Time `json:"from,omitzero"`
	Until       time.Time `json:"until,omitzero"`
	DaysLeft    int       `json:"daysLeft"`              // whole days; negative after expiry
	Fingerprint string    `json:"fingerprint,omitempty"` // SHA-256 of the certificate, in hexadecimal
	KeyFile     string    `json:"keyFile,omitempty"`     // the key file, if it matches
}

// Show describes the certificates in a file as of now. For a .crt file it also checks the
// corresponding .key file, unless that is missing or unreadable.
func Show(file string, now time.Time) ([]Info, error) {
	certs, err := readCerts(file)
	if err != nil {
		return nil, err
	}
	keyFile := ""
	var key crypto.Signer
	if base, ok := strings.CutSuffix(file, ".crt"); ok {
		keyFile = base + ".key"
		key, err = readKey(keyFile, userfile.Read) // skip the permission check: nothing is signed
	}
	wrongKey := errors.Is(err, ErrBadFile)
	if key != nil {
		// In a chain, the key must match the first certificate. In a CA bundle it may
		// match any of them.
		candidates := certs[:1]
		if certs[0].IsCA {
			candidates = certs
		}
		wrongKey = !slices.ContainsFunc(candidates, func(c *x509.Certificate) bool { return keyMatches(c, key) })
	}
	infos := make([]Info, len(certs))
	for i, c := range certs {
		sum := sha256.Sum256(c.Raw)
		info := Info{
			File: file, Kind: kindOf(c), State: StateValid, Names: Names(c), Issuer: c.Issuer.CommonName,
			From: c.NotBefore.UTC(), Until: c.NotAfter.UTC(),
			DaysLeft: int(math.Floor(c.NotAfter.Sub(now).Hours() / 24)), Fingerprint: hex.EncodeToString(sum[:]),
		}
		if info.Issuer == "" {
			info.Issuer = c.Issuer.String()
		}
		if key != nil && keyMatches(c, key) {
			info.KeyFile = keyFile
		}
		switch {
		case wrongKey:
			info.State = StateWrongKey
		case now.After(c.NotAfter):
			info.State = StateExpired
		case now.Before(c.NotBefore):
			info.State = StateNotYet
		}
		infos[i] = info
	}
	return infos, nil
}

// ShowDir describes the certificates in a directory as of now: the CAs first, then the
// server's, then the rest by name, and finally keys without a certificate.
func ShowDir(dir string, now time.Time) ([]Info, error) {
	d := directory{name: dir}
	files, err := d.certificates()
	if err != nil {
		return nil, err
	}
	keys, err := d.withSuffix(".key")
	if err != nil {
		return nil, err
	}
	var infos []Info
	for _, file := range files {
		fileInfos, err := Show(file, now)
		switch {
		case errors.Is(err, ErrBadFile):
			fileInfos = []Info{{File: file, Kind: KindOther, State: StateNoCert}}
		case errors.Is(err, os.ErrNotExist): // being renewed concurrently
		case err != nil:
			return nil, err
		}
		infos = append(infos, fileInfos...)
	}
	for _, key := range keys {
		if !slices.Contains(files, strings.TrimSuffix(key, ".key")+".crt") {
			infos = append(infos, Info{File: key, Kind: KindKey, State: StateNoCert})
		}
	}
	return infos, nil
}

// Describe returns a certificate's kind and names for use in messages.
func Describe(c *x509.Certificate) string {
	what := map[Kind]string{
		KindAuthority: "a CA certificate", KindPeerAuthority: "the peer CA certificate",
		KindServer: "a server certificate", KindPeer: "a member certificate", KindClient: "a client certificate",
		KindOther: "a certificate",
	}[kindOf(c)]
	return fmt.Sprintf("%s (%s)", what, strings.Join(Names(c), " "))
}

// kindOf infers the purpose of a certificate.
func kindOf(c *x509.Certificate) Kind {
	server := slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	client := slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	_, peer := PeerNode(c)
	switch {
	case c.IsCA && strings.HasPrefix(c.Subject.CommonName, "distlock peer-ca "):
		return KindPeerAuthority
	case c.IsCA:
		return KindAuthority
	case peer && server && client:
		return KindPeer
	case server && !client:
		return KindServer
	case client && !server:
		return KindClient
	}
	return KindOther
}

// Names returns a certificate's SANs, or its subject if it has none.
func Names(c *x509.Certificate) (names []string) {
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	names = append(names, c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	if len(names) == 0 {
		names = []string{c.Subject.String()}
		if c.Subject.CommonName != "" {
			names = []string{c.Subject.CommonName}
		}
	}
	return names
}
