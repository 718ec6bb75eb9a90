package auth

import (
	"cmp"
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// certificateNotice is how long before its expiry a certificate is reported, but at most for the last
	// fifth of its lifetime: automatic renewal happens earlier, usually after half or two thirds.
	certificateNotice = 7 * 24 * time.Hour
	// maxLateCertificates limits the principals whose certificates are remembered after their connections.
	maxLateCertificates = 1024
)

// CertificateExpiry is the time from which a principal's client certificate is rejected.
type CertificateExpiry struct {
	Principal string
	Expires   time.Time
}

type clientCertificate struct {
	CertificateExpiry
	lifetime time.Duration
}

// isLate reports whether the certificate should have been renewed by now.
func (c clientCertificate) isLate(now time.Time) bool {
	return c.Expires.Sub(now) < min(certificateNotice, c.lifetime/5)
}

// isShortLived reports whether it is normal for the certificate to expire after its last use, or during a connection.
func (c clientCertificate) isShortLived() bool { return c.lifetime <= certificateNotice }

// lateUse is the last handshake with a late certificate.
type lateUse struct {
	clientCertificate
	presented  time.Time
	successor  time.Time // the latest expiry among the principal's newer certificates
	isReplaced bool      // a successor has appeared for the first time since presented
}

func (u *lateUse) matters(now time.Time) bool {
	endedUnused := u.isShortLived() && now.After(u.Expires) && !u.presented.After(u.Expires)
	return !u.isReplaced && !endedUnused && now.Sub(u.presented) < recentUse
}

// Certificates tracks the client certificates that are in use although they expire soon or have expired.
// Its methods accept only certificates that a trusted CA has signed. The zero value is ready, and it is
// safe for concurrent use.
type Certificates struct {
	mu   sync.Mutex
	late map[string]*lateUse       // by principal
	open map[clientCertificate]int // the number of connections
}

func describeCertificate(leaf *x509.Certificate) (c clientCertificate, ok bool) {
	if leaf == nil {
		return c, false
	}
	principal, err := CertificatePrincipal(leaf)
	return clientCertificate{CertificateExpiry{principal, leaf.NotAfter.UTC()}, leaf.NotAfter.Sub(leaf.NotBefore)}, err == nil
}

// Presented records a handshake. leaf may be nil. A principal's new certificate ends the report of its old
// one only once, so that a renewed host does not hide another that keeps presenting the old one.
func (t *Certificates) Presented(leaf *x509.Certificate, now time.Time) {
	c, ok := describeCertificate(leaf)
	if !ok {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.late[c.Principal]
	if u != nil && c.Expires.After(u.Expires) {
		if c.Expires.After(u.successor) {
			u.successor, u.isReplaced = c.Expires, true
		}
		if u.matters(now) {
			return
		}
	}
	if !c.isLate(now) {
		return
	}
	if u == nil {
		if u = t.add(c.Principal, now); u == nil {
			return
		}
	}
	u.clientCertificate, u.presented, u.isReplaced = c, now, false
}

// add returns a new entry, or nil if there is no room.
func (t *Certificates) add(principal string, now time.Time) *lateUse {
	if t.late == nil {
		t.late = make(map[string]*lateUse)
	}
	if len(t.late) >= maxLateCertificates {
		maps.DeleteFunc(t.late, func(_ string, u *lateUse) bool { return !u.matters(now) })
	}
	if len(t.late) < maxLateCertificates {
		t.late[principal] = new(lateUse)
	}
	return t.late[principal]
}

// Connected counts an opened (1) or closed (-1) connection, which can last for months. leaf may be nil.
func (t *Certificates) Connected(leaf *x509.Certificate, n int) {
	c, ok := describeCertificate(leaf)
	if !ok || c.isShortLived() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = make(map[clientCertificate]int)
	}
	t.open[c] += n
	if t.open[c] == 0 {
		delete(t.open, c)
	}
}

// Expiries returns up to limit principals that use a late certificate, the earliest expiry first.
func (t *Certificates) Expiries(now time.Time, limit int) (list []CertificateExpiry) {
	t.mu.Lock()
	for _, u := range t.late {
		if u.matters(now) {
			list = append(list, u.CertificateExpiry)
		}
	}
	for c := range t.open {
		if c.isLate(now) {
			list = append(list, c.CertificateExpiry)
		}
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(a, b CertificateExpiry) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Principal, b.Principal))
	})
	isListed := make(map[string]bool)
	list = slices.DeleteFunc(list, func(c CertificateExpiry) bool {
		isDuplicate := isListed[c.Principal]
		isListed[c.Principal] = true
		return isDuplicate
	})
	return list[:min(len(list), limit)]
}
