package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// handshake runs a TLS handshake and returns the error seen by each side.
func handshake(client, server *tls.Config) (byClient, byServer error) {
	a, b := net.Pipe()
	done := make(chan error, 1)
	go func() {
		s := tls.Server(b, server)
		err := s.Handshake()
		if err == nil {
			_, err = s.Write([]byte("x"))
		}
		done <- err
		b.Close()
	}()
	c := tls.Client(a, client)
	byClient = c.Handshake()
	if byClient == nil {
		_, byClient = c.Read(make([]byte, 1)) // in TLS 1.3 the server's rejection arrives after the handshake
	}
	a.Close()
	return byClient, <-done
}

// TestHandshakes checks that each kind of certificate works only for its purpose.
func TestHandshakes(t *testing.T) {
	dir, a := newTestCA(t, at(start))
	must(t)(a.Server([]string{"db.example.com", "10.0.0.5"}))
	must(t)(a.Client("billing"))
	must(t)(a.Client("spiffe://example.org/reports"))
	must(t)(a.Peer("n1", []string{"db.example.com"}))
	must(t)(a.Peer("n2", []string{"db.example.com"}))
	strangers, s := newTestCA(t, at(start))
	must(t)(s.Server([]string{"db.example.com"}))
	must(t)(s.Client("billing"))
	must(t)(s.Peer("n1", []string{"db.example.com"}))

	pair := func(dir, name string) []tls.Certificate {
		if name == "" {
			return nil
		}
		p, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
		if err != nil {
			t.Fatal(err)
		}
		return []tls.Certificate{p}
	}
	pool := func(name string) *x509.CertPool {
		text, err := os.ReadFile(filepath.Join(dir, name+".crt"))
		if err != nil {
			t.Fatal(err)
		}
		p := x509.NewCertPool()
		p.AppendCertsFromPEM(text)
		return p
	}
	wrongMember := errors.New("another member")
	member := func(want string) func(tls.ConnectionState) error {
		return func(s tls.ConnectionState) error {
			if node, ok := PeerNode(s.PeerCertificates[0]); !ok || node != want {
				return wrongMember
			}
			return nil
		}
	}
	anyMember := func(s tls.ConnectionState) error {
		if _, ok := PeerNode(s.PeerCertificates[0]); !ok {
			return wrongMember
		}
		return nil
	}
	none := func(tls.ConnectionState) error { return nil }
	year := start.Add(LeafTTL)
	for name, c := range map[string]struct {
		clientDir, client            string // its certificate
		serverDir, server            string
		trust                        string // the CA that both sides trust
		host                         string
		now                          time.Time
		verify                       func(tls.ConnectionState) error
		clientAccepts, serverAccepts bool // whether each side accepts the other
	}{
		"server and client":              {dir, "billing", dir, "server", "ca", "db.example.com", start, none, true, true},
		"server by its address":          {dir, "reports", dir, "server", "ca", "10.0.0.5", start, none, true, true},
		"clock five minutes behind":      {dir, "billing", dir, "server", "ca", "db.example.com", start.Add(-backdate), none, true, true},
		"last moment":                    {dir, "billing", dir, "server", "ca", "db.example.com", year, none, true, true},
		"expired":                        {dir, "billing", dir, "server", "ca", "db.example.com", year.Add(time.Second), none, false, false},
		"not valid yet":                  {dir, "billing", dir, "server", "ca", "db.example.com", start.Add(-time.Hour), none, false, false},
		"another host":                   {dir, "billing", dir, "server", "ca", "other.example.com", start, none, false, true},
		"localhost is not added":         {dir, "billing", dir, "server", "ca", "localhost", start, none, false, true},
		"no certificate":                 {dir, "", dir, "server", "ca", "db.example.com", start, none, true, false},
		"a client as server":             {dir, "billing", dir, "reports", "ca", "reports", start, none, false, true},
		"a client as server of its name": {dir, "reports", dir, "billing", "ca", "billing", start, none, false, true},
		"a server as client":             {dir, "server", dir, "server", "ca", "db.example.com", start, none, true, false},
		"a member as client":             {dir, "n1", dir, "server", "ca", "db.example.com", start, none, true, false},
		"a member as server":             {dir, "billing", dir, "n1", "ca", "db.example.com", start, none, false, true},
		"a stranger's client":            {strangers, "billing", dir, "server", "ca", "db.example.com", start, none, true, false},
		"a stranger's server":            {dir, "billing", strangers, "server", "ca", "db.example.com", start, none, false, true},
		"two members":                    {dir, "n1", dir, "n2", "peer-ca", "db.example.com", start, anyMember, true, true},
		"a member of another name":       {dir, "n2", dir, "n2", "peer-ca", "db.example.com", start, member("n1"), false, false},
		"a member of this name":          {dir, "n1", dir, "n1", "peer-ca", "db.example.com", start, member("n1"), true, true},
		"an expired member":              {dir, "n1", dir, "n2", "peer-ca", "db.example.com", year.Add(time.Second), anyMember, false, false},
		"a client as member":             {dir, "billing", dir, "n2", "peer-ca", "db.example.com", start, none, true, false},
		"a server as member":             {dir, "n1", dir, "server", "peer-ca", "db.example.com", start, none, false, true},
		"a stranger's member calls":      {strangers, "n1", dir, "n2", "peer-ca", "db.example.com", start, none, true, false},
		"a stranger's member is called":  {dir, "n1", strangers, "n1", "peer-ca", "db.example.com", start, none, false, true},
		"a client, one CA for all":       {dir, "billing", dir, "server", "ca", "db.example.com", start, anyMember, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			now := func() time.Time { return c.now }
			client := &tls.Config{Time: now, Certificates: pair(c.clientDir, c.client), RootCAs: pool(c.trust), ServerName: c.host, VerifyConnection: c.verify}
			server := &tls.Config{Time: now, Certificates: pair(c.serverDir, c.server), ClientCAs: pool(c.trust), ClientAuth: tls.RequireAndVerifyClientCert, VerifyConnection: c.verify}
			// Test each side separately, so that one side's rejection cannot mask the other's result.
			trusting := client.Clone()
			trusting.InsecureSkipVerify, trusting.VerifyConnection = true, nil
			// A well-behaved client withholds a certificate from a CA that the server did not list.
			if len(client.Certificates) > 0 {
				trusting.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &client.Certificates[0], nil }
			}
			if _, err := handshake(trusting, server); (err == nil) != c.serverAccepts {
				t.Errorf("the server says %v", err)
			}
			trusted := server.Clone()
			trusted.ClientAuth, trusted.VerifyConnection = tls.RequestClientCert, nil
			if err, _ := handshake(client, trusted); (err == nil) != c.clientAccepts {
				t.Errorf("the client says %v", err)
			}
		})
	}
}
