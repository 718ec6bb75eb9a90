package connerr

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// listen serves each connection with a function. It reads the rest before it closes the connection,
// because a reset could overtake the response.
func listen(t *testing.T, serve func(net.Conn)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			serve(conn)
			io.Copy(io.Discard, conn)
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func failDial(err error) grpc.DialOption {
	return grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv6loopback, Port: 1}, Err: err}
	})
}

func TestRealFailures(t *testing.T) {
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.EnableHTTP2, web.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	web.StartTLS()
	defer web.Close()
	webAddress := web.Listener.Addr().String()
	roots := x509.NewCertPool()
	roots.AddCert(web.Certificate())
	withTLS := func(cfg *tls.Config) grpc.DialOption { return grpc.WithTransportCredentials(credentials.NewTLS(cfg)) }
	trusting, plaintext := withTLS(&tls.Config{RootCAs: roots}), grpc.WithTransportCredentials(insecure.NewCredentials())

	mutual := listen(t, func(conn net.Conn) {
		cfg := web.TLS.Clone()
		cfg.ClientAuth, cfg.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
		tls.Server(conn, cfg).Handshake()
	})
	http1 := listen(t, func(conn net.Conn) { io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n") })
	goAway := listen(t, func(conn net.Conn) { http2.NewFramer(conn, nil).WriteGoAway(0, http2.ErrCodeInadequateSecurity, nil) })
	hangsUp := listen(t, func(conn net.Conn) { conn.(*net.TCPConn).CloseWrite() })
	own, err := net.Dial("tcp", webAddress)
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	refusing := own.LocalAddr().String() // the port is in use, but nothing listens on it

	for name, c := range map[string]struct {
		address string
		option  grpc.DialOption
		request string
		kind    Kind
		says    string
	}{
		"refused":            {refusing, plaintext, "", NoListener, "connection refused"},
		"refused on Windows": {refusing, failDial(os.NewSyscallError("connectex", wsaConnRefused)), "", NoListener, "connection refused"},
		"unknown host":       {refusing, failDial(&net.DNSError{Name: "a.invalid", Server: "10.0.0.53:53", Err: "no such host"}), "", NoListener, "no such host"},
		"dial timeout":       {refusing, failDial(os.ErrDeadlineExceeded), "", Other, "i/o timeout"},
		"hangs up":           {hangsUp, plaintext, "", Closed, "the server closed the connection before the gRPC handshake"},
		"hangs up on TLS":    {hangsUp, trusting, "", Closed, "TLS: EOF"},
		"HTTP/1.1":           {http1, plaintext, "", NotGRPC, "the server speaks HTTP/1.1"},
		"web server":         {webAddress, trusting, "", NotGRPC, "not a gRPC server: unexpected HTTP status code received from server: 404"},
		"server lacks TLS":   {http1, trusting, "", ServerLacksTLS, "the server does not use TLS"},
		"server needs TLS":   {goAway, plaintext, "", ServerRequiresTLS, "the server requires TLS"},
		"unknown CA":         {webAddress, withTLS(&tls.Config{RootCAs: x509.NewCertPool()}), "", UnknownAuthority, "TLS: failed to verify"},
		"wrong name":         {webAddress, withTLS(&tls.Config{RootCAs: roots, ServerName: "other"}), "", BadServerCert, "TLS: failed to verify"},
		"no certificate":     {mutual, trusting, "", CertificateRequired, "TLS: the server requires a client certificate"},
		"bad certificate":    {mutual, withTLS(&tls.Config{RootCAs: roots, Certificates: web.TLS.Certificates}), "", CertificateRejected, "TLS: the server rejected"},
		"invalid UTF-8":      {webAddress, trusting, "\xff", InvalidUTF8, ""},
	} {
		conn, err := grpc.NewClient("passthrough:///"+c.address, plaintext, c.option, grpc.WithNoProxy())
		if err != nil {
			t.Fatal(err)
		}
		err = conn.Invoke(t.Context(), "/a/b", wrapperspb.String(c.request), &wrapperspb.StringValue{})
		conn.Close()
		if got := Parse(status.Convert(err)); got.Kind != c.kind || !strings.HasPrefix(got.Message, c.says) {
			t.Errorf("%s: Parse(%v) = %+v, want kind %d and %q", name, err, got, c.kind, c.says)
		}
	}
}

// TestRacyFailures covers the texts that a test cannot provoke at will.
func TestRacyFailures(t *testing.T) {
	for text, want := range map[string]Failure{
		`error reading from server: read tcp 127.0.0.1:1->127.0.0.1:2: read: connection reset by peer`:                         {Closed, "the connection was lost"},
		`write tcp 127.0.0.1:1->127.0.0.1:2: write: broken pipe`:                                                               {Closed, "the connection was lost"},
		`the stream ended: rpc error: code = Canceled desc = grpc: the client connection is closing`:                           {Other, NoResponse},
		`connection error: desc = "error reading server preface: read tcp [::1]:1->[::1]:2: use of closed network connection"`: {Other, NoResponse},
	} {
		if got := Parse(status.New(codes.Unavailable, text)); got != want {
			t.Errorf("Parse(%s) = %+v, want %+v", text, got, want)
		}
	}
}

func TestAdviceNamesOptionsOrFlags(t *testing.T) {
	for kind := range advice {
		inProgram := Failure{kind, "failed"}.Advised()
		if strings.Contains(inProgram, "--") || !strings.Contains(inProgram, "WithTLS") {
			t.Errorf("advice for programs = %q, want options and no flags", inProgram)
		}
		if inShell := NameFlags(inProgram); strings.Contains(inShell, "WithTLS") || !strings.Contains(inShell, "--tls") {
			t.Errorf("advice for the command line = %q, want flags and no options", inShell)
		}
	}
}
