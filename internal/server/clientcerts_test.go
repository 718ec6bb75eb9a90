package server_test

import (
	"crypto/tls"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/tlsfiles"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// issue creates or renews a client certificate that expires after left, which may be negative.
func (m certDir) issue(name string, left time.Duration) *tls.Certificate {
	m.t.Helper()
	const ttl = 100 * 24 * time.Hour
	_, statErr := os.Stat(m.file(name + ".crt"))
	a, err := pki.Open(m.dir, pki.Options{Now: func() time.Time { return time.Now().Add(left - ttl) }, TTL: ttl, Renew: statErr == nil})
	if err == nil {
		_, err = a.Client(name)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(m.file(name+".crt"), m.file(name+".key"))
	if err != nil {
		m.t.Fatal(err)
	}
	return &pair
}

// serve makes a server use the directory's certificate, and trust its CA for clients.
func (m certDir) serve(c *server.Config) {
	c.Clock, c.TLSCert, c.TLSKey, c.TLSClientCA = clockwork.NewRealClock(), m.file("server.crt"), m.file("server.key"), m.file("ca.crt")
}

// present connects with a client certificate, and waits until the server has closed the connection.
func (m certDir) present(r *rig.Server, pair *tls.Certificate) {
	m.t.Helper()
	trusted, err := tlsfiles.Files{CA: m.file("ca.crt")}.Read()
	if err != nil {
		m.t.Fatal(err)
	}
	conn, err := handshake(r, r.Addr(), &tls.Config{
		RootCAs: trusted.Roots, ServerName: "127.0.0.1", NextProtos: []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil },
	})
	if err != nil {
		m.t.Fatal(err)
	}
	io.Copy(io.Discard, conn)
	conn.Close()
	time.Sleep(time.Second)
}

func TestExpiringClientCertificatesAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		created := time.Now().Add(-200 * day)
		m, stranger, domain := makeCertificates(t, created), makeCertificates(t, created), makeCertificates(t, created)
		r := rig.Start(t, rig.WithMetrics, m.serve, func(c *server.Config) {
			c.AuditLog, c.TLSTrustDomain = m.file("audit"), map[string]string{"example.org": domain.file("ca.crt")}
		})
		for _, pair := range []*tls.Certificate{
			m.issue("expiring", day), m.issue("expired", -day), m.issue("fresh", 30*day), m.issue("renewed", day), m.issue("renewed", 90*day),
			stranger.issue("planted", -day), domain.issue("foreign", -day),
		} {
			m.present(r, pair)
		}
		metrics, _ := r.Scrape("/metrics")
		r.Stop()
		audit, _ := os.ReadFile(m.file("audit"))
		for _, name := range []string{"expiring", "expired", "fresh", "renewed", "planted", "foreign"} {
			if got, want := strings.Contains(metrics, "cert:"+name), strings.HasPrefix(name, "expir"); got != want {
				t.Errorf("the metrics name %s: %t, want %t", name, got, want)
			}
			if got, want := strings.Contains(string(audit), "cert:"+name), name == "expired"; got != want {
				t.Errorf("the audit log names %s: %t, want %t", name, got, want)
			}
		}
	})
}

func TestRejectedCertificatesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		created := time.Now().Add(-200 * 24 * time.Hour)
		m, retired := makeCertificates(t, created), makeCertificates(t, created)
		r := rig.Start(t, m.serve, func(c *server.Config) { c.TLSMode = "optional" })
		pair := retired.issue("billing", time.Hour)
		for range 20 {
			m.present(r, pair)
		}
		health, err := r.Cluster().Health(t.Context(), &pb.HealthRequest{})
		if got := health.GetAuthFailures(); len(got) != 1 || got[0].GetReason() != "CERTIFICATE_REJECTED" {
			t.Errorf("failures = %v (error %v), want the rejected certificates", got, err)
		}
	})
}
