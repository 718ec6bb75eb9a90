// Package pki makes and shows the certificates of a small installation: two
// authorities in one directory, one for the server and its clients (ca.crt), one
// for the members of a cluster (peer-ca.crt), and what they sign. The two are
// apart so that a client's certificate never passes as a member's.
//
// Keys are ECDSA on P-256, which every TLS client accepts: Ed25519 is refused by
// browsers and by BoringSSL, which gRPC for Python is built on. They are written
// as PKCS #8, readable by their owner only.
//
// Init, Rotate and Retire manage an authority. The methods of Authority check a
// request, sign it, and let directory replace the files in a crash-safe order. There
// is no revocation: a certificate is trusted until it expires or its authority is retired.
//
// All functions may be called concurrently, also by several processes: a
// command that writes holds a lock on the directory, where the system has one.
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
)

const (
	// LeafTTL is how long a certificate is valid that Options says nothing about.
	LeafTTL = 365 * 24 * time.Hour
	// AuthorityTTL is how long such an authority is.
	AuthorityTTL = 10 * LeafTTL
	// MinTTL and MaxTTL bound Options.TTL.
	MinTTL = time.Minute
	MaxTTL = 100 * LeafTTL

	// backdated is how much earlier than now a certificate begins: the clocks of
	// those who check it differ.
	backdated = 5 * time.Minute
)

// Kind says what a certificate is for.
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

// The errors of this package, to be asked for with errors.Is; those of the file
// system are wrapped.
var (
	ErrInvalid  = errors.New("invalid")                // a name, host or TTL that is not allowed
	ErrExists   = errors.New("exists already")         // nothing was changed
	ErrMissing  = errors.New("is missing")             // an authority, or a certificate to renew
	ErrNoKey    = errors.New("has no key")             // an authority whose key is elsewhere
	ErrBadFile  = errors.New("is not in PEM")          // a file without what it should have
	ErrExpired  = errors.New("has expired")            // the authority, or it is not valid yet
	ErrMismatch = errors.New("do not belong together") // a key and its certificate
	ErrInUse    = errors.New("is in use")              // an old authority, by a certificate in the directory
)

// fault is an error of this package: what happened in words, and one of the
// errors above.
type fault struct {
	text string
	kind error
}

func (f *fault) Error() string { return f.text }
func (f *fault) Unwrap() error { return f.kind }

func wrong(kind error, format string, args ...any) error {
	return &fault{fmt.Sprintf(format, args...), kind}
}

// Options say how certificates are made. The zero value is ready for use.
type Options struct {
	Now   func() time.Time // default: time.Now
	TTL   time.Duration    // from MinTTL to MaxTTL; default: LeafTTL or AuthorityTTL
	Peers bool             // Init, Rotate, Retire: the authority of the members, not of the clients
	Force bool             // Init: move the authority that there is aside
	Renew bool             // Server, Peer, Client: replace the certificate that there is, with a new key

	step func(op, file string) error // tests: called before each step on the disk
}

func (o Options) now() time.Time {
	if o.Now == nil {
		return time.Now()
	}
	return o.Now()
}

func (o Options) checkTTL() error {
	if o.TTL != 0 && (o.TTL < MinTTL || o.TTL > MaxTTL) {
		return wrong(ErrInvalid, "a certificate is valid for 1m to 36500d, and not for %v", o.TTL)
	}
	return nil
}

// base is the name of the authority's files without their endings.
func (o Options) base() string {
	if o.Peers {
		return "peer-ca"
	}
	return "ca"
}

// Written says what a function has written.
type Written struct {
	Kind      Kind
	Cert, Key string    // the files; no key for Retire
	Until     time.Time // when the certificate ends
	Cut       bool      // at the end of its authority, before its own TTL
	Aside     []string  // where the files went that were there before
	Authority *Written  // the members' authority, if this was its first use
}

// Authority makes certificates with the authorities of a directory.
type Authority struct {
	dir directory
	o   Options
}

// Init makes an authority in a directory, and the directory if there is none.
// Where there is one already, the error is ErrExists, unless Options.Force moves
// it aside: what it has signed is not trusted any more then.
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
	if there := d.there(o.base()+".crt", o.base()+".key"); len(there) > 0 && !o.Force {
		return Written{}, wrong(ErrExists, "%s is there already: nothing was changed", d.path(there[0]))
	}
	return d.initAuthority(o)
}

// initAuthority makes an authority, and moves aside what is there.
func (d directory) initAuthority(o Options) (Written, error) {
	cert, key, until, err := newAuthority(o)
	if err != nil {
		return Written{}, err
	}
	w := d.written(o, until)
	if err := d.stagePair(o.base(), key, cert); err != nil {
		return Written{}, err
	}
	// The certificate first: a key alone harms nobody.
	old := d.there(o.base()+".crt", o.base()+".key")
	if w.Aside, err = d.moveAside(old, o.now()); err != nil {
		d.discard(o.base())
		return Written{}, err
	}
	if err := d.placePair(o.base()); err != nil {
		if len(d.there(o.base()+".key")) == 0 { // nor is the new certificate there
			d.putBack(old, w.Aside)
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

// Rotate makes a new authority beside the old one: new certificates are signed
// by the new one, and ca.crt has both, the new one first, so that certificates
// of either are trusted until Retire. The old key is moved aside.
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
	old, err := d.authority(o.base())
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

// Retire takes the old authorities out of ca.crt: only the one that signs is
// trusted then. While a certificate in the directory is of an old one and has
// not expired, the error is ErrInUse.
func Retire(dir string, o Options) (Written, error) {
	d := directory{dir, o.step}
	unlock, err := d.lock()
	if err != nil {
		return Written{}, err
	}
	defer unlock()
	a, err := d.authority(o.base())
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
				return Written{}, wrong(ErrInUse, "%s is still of the old authority: renew it first", file)
			}
		}
	}
	return w, d.writeCert(o.base(), pemCert(a.cert.Raw))
}

// Open opens a directory that has an authority, as Init makes it or from
// elsewhere: ca.crt and ca.key, or peer-ca.crt and peer-ca.key.
func Open(dir string, o Options) (*Authority, error) {
	if err := o.checkTTL(); err != nil {
		return nil, err
	}
	d := directory{dir, o.step}
	if len(d.there("ca.crt", "peer-ca.crt")) == 0 {
		return nil, wrong(ErrMissing, "%s has no authority", dir)
	}
	return &Authority{d, o}, nil
}

// Server makes server.crt and server.key, with which a server shows its clients
// who it is. Hosts are DNS names and IP addresses, without wildcards; no host is
// added to them. With Options.Renew and no hosts, the old ones stay.
func (a *Authority) Server(hosts []string) (Written, error) {
	return a.leaf(request{kind: KindServer, base: "server", hosts: hosts, usage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
}

// Peer makes NODE.crt and NODE.key, which members of a cluster show each other.
// The certificate has the member's name as a URI, which PeerNode reads, and the
// hosts as in Server; there may be none. It is signed by an authority of its
// own, which is made when it is first needed.
func (a *Authority) Peer(node string, hosts []string) (Written, error) {
	if err := checkNode(node); err != nil {
		return Written{}, err
	}
	return a.leaf(request{
		kind: KindPeer, base: node, name: node, hosts: hosts, uri: &url.URL{Scheme: "distlock", Host: "peer", Path: "/" + node},
		usage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Client makes NAME.crt and NAME.key, with which a client says who it is. The
// name is a DNS name without a wildcard, or a SPIFFE ID, spiffe://DOMAIN/PATH:
// the files are named by the last part of its path then.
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
	return a.leaf(q)
}

// request is a certificate to be made.
type request struct {
	kind       Kind
	base, name string   // of the files; of the member or client
	hosts      []string // as given
	dns        []string
	ips        []net.IP
	uri        *url.URL
	usage      []x509.ExtKeyUsage
}

func (a *Authority) leaf(q request) (Written, error) {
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
	if err := a.replaces(&q); err != nil {
		return Written{}, err
	}
	if q.kind == KindServer && len(q.dns)+len(q.ips) == 0 {
		return Written{}, wrong(ErrInvalid, "a server's certificate needs a host")
	}
	o := a.o
	o.Peers = q.kind == KindPeer
	var made *Written
	if o.Peers && len(a.dir.there("peer-ca.crt", "peer-ca.key")) == 0 {
		first := o
		first.TTL = 0
		w, err := a.dir.initAuthority(first)
		if err != nil {
			return Written{}, err
		}
		made = &w
	}
	by, err := a.dir.authority(o.base())
	if err != nil {
		return Written{}, err
	}
	w := Written{Kind: q.kind, Cert: a.dir.path(q.base + ".crt"), Key: a.dir.path(q.base + ".key"), Authority: made}
	cert, key, err := by.sign(q, o, &w)
	if err != nil {
		return Written{}, err
	}
	if err := a.dir.stagePair(q.base, key, cert); err != nil {
		return Written{}, err
	}
	return w, a.dir.placePair(q.base)
}

// replaces checks what is there in the place of the certificate that is asked
// for, and takes its hosts where none are given.
func (a *Authority) replaces(q *request) error {
	there := a.dir.there(q.base+".crt", q.base+".key")
	if !a.o.Renew {
		if len(there) > 0 {
			return wrong(ErrExists, "%s is there already: nothing was changed", a.dir.path(there[0]))
		}
		return nil
	}
	if len(there) == 0 {
		return wrong(ErrMissing, "there is no %s to renew", a.dir.path(q.base+".crt"))
	}
	file := there[0]
	if file == q.base+".key" { // of a command that was cut short
		if file = oldCert(q.base); len(a.dir.there(file)) == 0 {
			return nil
		}
	}
	certs, err := readCerts(a.dir.path(file))
	if err != nil {
		return err
	}
	old := certs[0]
	if kind := kindOf(old); kind != q.kind {
		return wrong(ErrExists, "%s is of another kind (%s), and was not changed: choose another name", a.dir.path(file), kind)
	}
	if names := Names(old); q.name != "" && !slices.Contains(names, q.name) && (q.uri == nil || !slices.Contains(names, q.uri.String())) {
		return wrong(ErrExists, "%s is for %s, and was not changed: choose another name", a.dir.path(file), strings.Join(names, " "))
	}
	if len(q.hosts) == 0 && q.kind != KindClient {
		q.dns, q.ips = old.DNSNames, old.IPAddresses
	}
	return nil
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
		return nil, nil, wrong(ErrExpired, "%s has expired on %s", s.file, s.cert.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(s.cert.NotBefore):
		return nil, nil, wrong(ErrExpired, "%s is not valid before %s: is the clock right?", s.file, s.cert.NotBefore.UTC().Format(time.RFC3339))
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
		NotBefore: now.Add(-backdated), NotAfter: now.Add(ttl),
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

// commonName is for people: programs read the other names. It has at most 64
// characters.
func commonName(q request) string {
	name := q.base
	if q.kind == KindServer {
		name = "distlock server"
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

// makeDir makes a directory, unless there is one.
func makeDir(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	} else if err == nil {
		return wrong(ErrInvalid, "%s is not a directory", dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("%s cannot be made: %w", dir, cause(err))
	}
	return syncDir(filepath.Dir(filepath.Clean(dir)))
}

// cause leaves out the path of an error, which its text has already.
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
