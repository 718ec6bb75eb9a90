// Package pki issues and inspects the certificates of a small installation. One directory
// holds two CAs and the certificates they sign: ca.crt for the server and its clients, and
// peer-ca.crt for cluster members. The CAs are separate so that a client certificate is never
// accepted as a member certificate.
//
// Keys are ECDSA P-256, which every TLS client accepts. Ed25519 is rejected by browsers and
// by BoringSSL, which gRPC for Python uses. Keys are written as PKCS #8, readable only by
// their owner.
//
// Init, Rotate and Retire manage a CA. The methods of Authority validate a request, sign it,
// and have directory replace the files in a crash-safe order. There is no revocation: a
// certificate is trusted until it expires or its CA is retired.
//
// All functions may be called concurrently, even from several processes. A command that
// writes locks the directory, if the system supports it.
package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/duration"
	"github.com/distlock/distlock/internal/userfile"
)

const (
	// LeafTTL is the default lifetime of a server, member or client certificate.
	LeafTTL = 365 * 24 * time.Hour
	// AuthorityTTL is the default lifetime of a CA.
	AuthorityTTL = 10 * LeafTTL
	// MinTTL and MaxTTL are the limits for Options.TTL.
	MinTTL = time.Minute
	MaxTTL = 100 * LeafTTL

	// backdate is subtracted from a certificate's start time to tolerate clock skew.
	backdate = 5 * time.Minute

	serverCommonName = "distlock server"
)

// Kind is the purpose of a certificate.
type Kind string

// The kinds of certificates. KindKey is a key without its certificate.
const (
	KindAuthority     Kind = "ca"
	KindPeerAuthority Kind = "peer-ca"
	KindServer        Kind = "server"
	KindPeer          Kind = "peer"
	KindClient        Kind = "client"
	KindOther         Kind = "other"
	KindKey           Kind = "key"
)

// Sentinel errors, for use with errors.Is. File system errors are wrapped.
var (
	ErrInvalid  = errors.New("invalid")          // a name, host or TTL that is not allowed
	ErrExists   = errors.New("already exists")   // nothing was changed
	ErrMissing  = errors.New("is missing")       // a CA, or a certificate to renew
	ErrNoKey    = errors.New("has no key")       // a CA whose key is stored elsewhere
	ErrBadFile  = errors.New("is not valid PEM") // a file that lacks the expected content
	ErrExpired  = errors.New("has expired")      // the CA has expired or is not yet valid
	ErrMismatch = errors.New("do not match")     // a key and its certificate
	ErrInUse    = errors.New("is in use")        // an old CA signed a certificate in the directory
)

// pkiError pairs a message with one of the sentinel errors.
type pkiError struct {
	text string
	kind error
}

func (f *pkiError) Error() string { return f.text }
func (f *pkiError) Unwrap() error { return f.kind }

func errorf(kind error, format string, args ...any) error {
	return &pkiError{fmt.Sprintf(format, args...), kind}
}

// Options controls how certificates are issued. The zero value is ready to use.
type Options struct {
	Now   func() time.Time // default: time.Now
	TTL   time.Duration    // from MinTTL to MaxTTL; default: LeafTTL or AuthorityTTL
	Peers bool             // Init, Rotate, Retire: act on the peer CA instead of the client CA
	Force bool             // Init: move an existing CA aside
	Renew bool             // Server, Peer, Client: replace an existing certificate and its key
	// KeepHosts makes Renew add the given hosts to those of the old certificate, instead of replacing them.
	KeepHosts bool

	step func(op, file string) error // test hook, called before each disk operation
}

func (o Options) now() time.Time {
	if o.Now == nil {
		return time.Now()
	}
	return o.Now()
}

func (o Options) checkTTL() error {
	if o.TTL != 0 && (o.TTL < MinTTL || o.TTL > MaxTTL) {
		return errorf(ErrInvalid, "the certificate lifetime must be between 1m and 36500d, got %s", duration.Format(o.TTL))
	}
	return nil
}

// base returns the name of the CA's files without the extension.
func (o Options) base() string {
	if o.Peers {
		return "peer-ca"
	}
	return "ca"
}

// Written describes the files that a function wrote.
type Written struct {
	Kind      Kind
	Cert, Key string    // file paths; Key is empty for Retire
	Until     time.Time // when the certificate expires
	Cut       bool      // the lifetime was shortened to the CA's expiry
	Aside     []string  // backup paths of the previous files
	Dropped   []string  // hosts of the previous certificate that the new one lacks
	Authority *Written  // the peer CA, if this call created it
}

// Authority issues certificates with the CAs in a directory.
type Authority struct {
	dir directory
	o   Options
}

// Init creates a CA in dir, creating the directory if needed. If a CA already exists, it
// returns ErrExists, unless Options.Force is set. Force moves the old CA aside, so the
// certificates that it signed stop being trusted.
func Init(dir string, o Options) (Written, error) {
	if err := o.checkTTL(); err != nil {
		return Written{}, err
	}
	if err := makeDir(dir); err != nil {
		return Written{}, err
	}
	d := directory{dir, o.step}
	unlock, err := d.lock()
	if err != nil {
		return Written{}, err
	}
	defer unlock()
	if found := d.existing(o.base()+".crt", o.base()+".key"); len(found) > 0 && !o.Force {
		return Written{}, errorf(ErrExists, "%s already exists: nothing was changed", d.path(found[0]))
	}
	return d.initAuthority(o)
}

// initAuthority creates a CA and moves any existing one aside.
func (d directory) initAuthority(o Options) (Written, error) {
	cert, key, until, err := newAuthority(o)
	if err != nil {
		return Written{}, err
	}
	w := d.written(o, until)
	if err := d.stagePair(o.base(), key, cert); err != nil {
		return Written{}, err
	}
	// Move the certificate first, because a key without a certificate is harmless.
	old := d.existing(o.base()+".crt", o.base()+".key")
	if w.Aside, err = d.moveAside(old, o.now()); err != nil {
		d.discard(o.base())
		return Written{}, err
	}
	if err := d.installPair(o.base()); err != nil {
		if len(d.existing(o.base()+".key")) == 0 { // so the new certificate was not installed either
			d.restore(old, w.Aside)
		}
		return Written{}, err
	}
	return w, nil
}

func (d directory) written(o Options, until time.Time) Written {
	kind := KindAuthority
	if o.Peers {
		kind = KindPeerAuthority
	}
	return Written{Kind: kind, Cert: d.path(o.base() + ".crt"), Key: d.path(o.base() + ".key"), Until: until}
}

// Rotate adds a new CA, which signs all certificates from then on. ca.crt contains both CAs,
// the new one first, so certificates from either are trusted until Retire. The old key is
// moved aside.
func Rotate(dir string, o Options) (Written, error) {
	if err := o.checkTTL(); err != nil {
		return Written{}, err
	}
	d := directory{dir, o.step}
	unlock, err := d.lock()
	if err != nil {
		return Written{}, err
	}
	defer unlock()
	old, err := d.loadCA(o.base())
	if err != nil {
		return Written{}, err
	}
	bundle, key, until, err := newAuthority(o)
	if err != nil {
		return Written{}, err
	}
	for _, c := range old.bundle {
		if o.now().Before(c.NotAfter) {
			bundle = append(bundle, pemCert(c.Raw)...)
		}
	}
	aside, err := d.copyAside(o.base()+".key", o.now())
	if err != nil {
		return Written{}, err
	}
	w := d.written(o, until)
	w.Aside = []string{aside}
	return w, d.writeBundle(o.base(), key, bundle)
}

// Retire removes the old CAs from ca.crt, so that only the signing CA is trusted. It returns
// ErrInUse if the directory has an unexpired certificate signed by an old CA.
func Retire(dir string, o Options) (Written, error) {
	d := directory{dir, o.step}
	unlock, err := d.lock()
	if err != nil {
		return Written{}, err
	}
	defer unlock()
	a, err := d.loadCA(o.base())
	if err != nil {
		return Written{}, err
	}
	w := d.written(o, a.cert.NotAfter)
	w.Key = ""
	files, err := d.certificates()
	if err != nil {
		return Written{}, err
	}
	for _, old := range a.bundle {
		if old.Equal(a.cert) {
			continue
		}
		for _, file := range files {
			certs, err := readCerts(file)
			if err == nil && !certs[0].IsCA && o.now().Before(certs[0].NotAfter) &&
				certs[0].CheckSignatureFrom(old) == nil && certs[0].CheckSignatureFrom(a.cert) != nil {
				return Written{}, errorf(ErrInUse, "%s is still signed by the old CA: renew it first", file)
			}
		}
	}
	return w, d.writeCert(o.base(), pemCert(a.cert.Raw))
}

// Open opens a directory that contains a CA, created by Init or by another tool: ca.crt and
// ca.key, or peer-ca.crt and peer-ca.key.
func Open(dir string, o Options) (*Authority, error) {
	if err := o.checkTTL(); err != nil {
		return nil, err
	}
	d := directory{dir, o.step}
	if len(d.existing("ca.crt", "peer-ca.crt")) == 0 {
		return nil, errorf(ErrMissing, "%s has no CA", dir)
	}
	return &Authority{d, o}, nil
}

// Server issues server.crt and server.key, which identify a server to its clients. Hosts are
// DNS names and IP addresses without wildcards, and none is added implicitly. With
// Options.Renew and either no hosts or Options.KeepHosts, the previous hosts are kept.
func (a *Authority) Server(hosts []string) (Written, error) {
	return a.issueLeaf(request{kind: KindServer, base: "server", hosts: hosts, usage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
}

// Peer issues ID.crt and ID.key, which identify a member to the other members. The
// certificate carries the member's name as a URI, which PeerNode reads. Hosts are as for
// Server, but optional. The certificate is signed by the peer CA, which is created on first use.
func (a *Authority) Peer(node string, hosts []string) (Written, error) {
	if err := checkNode(node); err != nil {
		return Written{}, err
	}
	return a.issueLeaf(request{
		kind: KindPeer, base: node, name: node, hosts: hosts, uri: &url.URL{Scheme: "distlock", Host: "peer", Path: "/" + node},
		usage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Client issues NAME.crt and NAME.key, which identify a client. The name is a DNS name without
// a wildcard, or a SPIFFE ID (spiffe://DOMAIN/PATH). For a SPIFFE ID, the files are named after
// the last path segment.
func (a *Authority) Client(name string) (Written, error) {
	q := request{kind: KindClient, base: name, name: name, usage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if strings.HasPrefix(name, "spiffe://") {
		uri, err := checkSPIFFE(name)
		if err != nil {
			return Written{}, err
		}
		q.uri, q.base = uri, name[strings.LastIndexByte(name, '/')+1:]
	} else if err := checkDNS(name); err != nil {
		return Written{}, err
	} else {
		q.dns = []string{name}
	}
	return a.issueLeaf(q)
}

// request describes a certificate to issue.
type request struct {
	kind       Kind
	base, name string   // file name without extension; member or client name
	hosts      []string // as given
	dns        []string
	ips        []net.IP
	uri        *url.URL
	usage      []x509.ExtKeyUsage
	dropped    []string // hosts that only the old certificate has
}

func (a *Authority) issueLeaf(q request) (Written, error) {
	if err := checkFile(q.base, q.kind); err != nil {
		return Written{}, err
	}
	if err := q.addHosts(); err != nil {
		return Written{}, err
	}
	unlock, err := a.dir.lock()
	if err != nil {
		return Written{}, err
	}
	defer unlock()
	if err := a.checkExisting(&q); err != nil {
		return Written{}, err
	}
	if q.kind == KindServer && len(q.dns)+len(q.ips) == 0 {
		return Written{}, errorf(ErrInvalid, "a server certificate needs at least one host")
	}
	o := a.o
	o.Peers = q.kind == KindPeer
	var made *Written
	if o.Peers && len(a.dir.existing("peer-ca.crt", "peer-ca.key")) == 0 {
		first := o
		first.TTL = 0
		w, err := a.dir.initAuthority(first)
		if err != nil {
			return Written{}, err
		}
		made = &w
	}
	by, err := a.dir.loadCA(o.base())
	if err != nil {
		return Written{}, err
	}
	w := Written{Kind: q.kind, Cert: a.dir.path(q.base + ".crt"), Key: a.dir.path(q.base + ".key"), Authority: made, Dropped: q.dropped}
	cert, key, err := by.sign(q, o, &w)
	if err != nil {
		return Written{}, err
	}
	if err := a.dir.stagePair(q.base, key, cert); err != nil {
		return Written{}, err
	}
	return w, a.dir.installPair(q.base)
}

// checkExisting checks whether the request may replace the existing files. When renewing,
// it copies the old certificate's hosts, or records those that are dropped.
func (a *Authority) checkExisting(q *request) error {
	found := a.dir.existing(q.base+".crt", q.base+".key")
	if !a.o.Renew {
		if len(found) > 0 {
			return errorf(ErrExists, "%s already exists: nothing was changed", a.dir.path(found[0]))
		}
		return nil
	}
	if len(found) == 0 {
		return errorf(ErrMissing, "there is no %s to renew", a.dir.path(q.base+".crt"))
	}
	file := found[0]
	if file == q.base+".key" { // left by an interrupted command
		if file = oldCert(q.base); len(a.dir.existing(file)) == 0 {
			return nil
		}
	}
	certs, err := readCerts(a.dir.path(file))
	if err != nil {
		return err
	}
	old := certs[0]
	if kind := kindOf(old); kind != q.kind {
		return errorf(ErrExists, "%s is a different kind of certificate (%s) and was not changed: choose another name", a.dir.path(file), kind)
	}
	if names := Names(old); q.name != "" && !slices.Contains(names, q.name) && (q.uri == nil || !slices.Contains(names, q.uri.String())) {
		return errorf(ErrExists, "%s was issued for %s and was not changed: choose another name", a.dir.path(file), strings.Join(names, " "))
	}
	switch {
	case q.kind == KindClient:
	case len(q.hosts) == 0 || a.o.KeepHosts:
		dns, ips := missingHosts(q.dns, q.ips, old.DNSNames, old.IPAddresses)
		q.dns, q.ips = slices.Concat(old.DNSNames, dns), slices.Concat(old.IPAddresses, ips)
	default:
		dns, ips := missingHosts(old.DNSNames, old.IPAddresses, q.dns, q.ips)
		q.dropped = dns
		for _, ip := range ips {
			q.dropped = append(q.dropped, ip.String())
		}
	}
	return nil
}

// missingHosts returns the names and addresses that are not among otherDNS and otherIPs.
func missingHosts(dns []string, ips []net.IP, otherDNS []string, otherIPs []net.IP) ([]string, []net.IP) {
	hasName := func(name string) bool {
		return slices.ContainsFunc(otherDNS, func(other string) bool { return strings.EqualFold(name, other) })
	}
	hasIP := func(ip net.IP) bool { return slices.ContainsFunc(otherIPs, ip.Equal) }
	return slices.DeleteFunc(slices.Clone(dns), hasName), slices.DeleteFunc(slices.Clone(ips), hasIP)
}

func (q *request) addHosts() error {
	for _, host := range q.hosts {
		if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() == "" && !ip.IsUnspecified() {
			if ip := net.IP(ip.Unmap().AsSlice()); !slices.ContainsFunc(q.ips, ip.Equal) {
				q.ips = append(q.ips, ip)
			}
			continue
		}
		host = strings.ToLower(host)
		if err := checkHost(host); err != nil {
			return err
		}
		if !slices.Contains(q.dns, host) {
			q.dns = append(q.dns, host)
		}
	}
	return nil
}

// newAuthority returns a self-signed certificate and its key, in PEM, and its expiry.
func newAuthority(o Options) (cert, key []byte, until time.Time, err error) {
	t := template(o.now(), cmp.Or(o.TTL, AuthorityTTL))
	// The name is unique, so that the old and new authority of a rotation are not confused.
	t.Subject.CommonName = fmt.Sprintf("distlock %s %x", o.base(), t.SerialNumber.FillBytes(make([]byte, serialBytes))[:4])
	t.IsCA, t.MaxPathLenZero = true, true
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	cert, key, err = issue(t, nil)
	return cert, key, t.NotAfter.UTC().Truncate(time.Second), err
}

// sign returns a leaf certificate and its key, in PEM, and sets w.Until and w.Cut.
func (s *signer) sign(q request, o Options, w *Written) (cert, key []byte, err error) {
	now := o.now()
	switch {
	case !now.Before(s.cert.NotAfter):
		return nil, nil, errorf(ErrExpired, "%s expired at %s", s.file, s.cert.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(s.cert.NotBefore):
		return nil, nil, errorf(ErrExpired, "%s is not valid before %s: check the system clock", s.file, s.cert.NotBefore.UTC().Format(time.RFC3339))
	}
	t := template(now, cmp.Or(o.TTL, LeafTTL))
	if t.NotAfter.After(s.cert.NotAfter) {
		t.NotAfter, w.Cut = s.cert.NotAfter, true
	}
	w.Until = t.NotAfter.UTC().Truncate(time.Second)
	t.Subject.CommonName, t.DNSNames, t.IPAddresses = commonName(q), q.dns, q.ips
	t.KeyUsage, t.ExtKeyUsage = x509.KeyUsageDigitalSignature, q.usage
	if q.uri != nil {
		t.URIs = []*url.URL{q.uri}
	}
	return issue(t, s)
}

const serialBytes = 16

// template returns the fields that all certificates share, with a random serial number.
func template(now time.Time, ttl time.Duration) *x509.Certificate {
	serial := new(big.Int)
	for serial.Sign() == 0 {
		var random [serialBytes]byte
		rand.Read(random[:]) // never fails
		serial.SetBytes(random[:])
	}
	return &x509.Certificate{
		SerialNumber: serial, BasicConstraintsValid: true,
		NotBefore: now.Add(-backdate), NotAfter: now.Add(ttl),
	}
}

// issue creates a key and a certificate for it, both in PEM. If by is nil, the
// certificate is self-signed.
func issue(t *x509.Certificate, by *signer) (certPEM, keyPEM []byte, err error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	if by == nil {
		by = &signer{cert: t, key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, t, by.cert, key.Public(), by.key)
	return pemCert(der), keyPEM, err
}

// commonName returns a display name of at most 64 characters. Programs use the SANs instead.
func commonName(q request) string {
	name := q.base
	if q.kind == KindServer {
		name = serverCommonName
	}
	if len(name) > 64 {
		return "distlock client"
	}
	return name
}

func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, encode("PRIVATE KEY", der), err
}

// makeDir creates a directory if it does not exist.
func makeDir(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	} else if err == nil {
		return errorf(ErrInvalid, "%s is not a directory", dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create %s: %w", dir, cause(err))
	}
	return userfile.SyncDir(filepath.Dir(filepath.Clean(dir)))
}

// cause strips the path from a file system error, for messages that already name it.
func cause(err error) error {
	var path *fs.PathError
	var link *os.LinkError
	switch {
	case errors.As(err, &path):
		return path.Err
	case errors.As(err, &link):
		return link.Err
	}
	return err
}
