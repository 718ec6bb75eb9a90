package gateway

import (
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/bound"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/turntest"
)

func TestOnlyNewConnectionsWaitForATurn(t *testing.T) {
	for name, turnsOf := range map[string]func(*Port) *bound.Turns{
		"handshake": func(p *Port) *bound.Turns { return &p.handshakes },
		"dial":      func(p *Port) *bound.Turns { return &p.dials },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := &tls.Config{Certificates: []tls.Certificate{turntest.Certificate(t)}}
				page := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { linkOf(r) })
				port := NewPort(page, nil, func() *tls.Config { return cfg }, func(net.Addr, error) {}, func(string) {}, log.New(io.Discard, "", 0))
				l, err := memnet.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				go port.Serve(l)
				defer port.Stop(t.Context())
				newClient := func() (get func() error) {
					client := http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
					return func() error {
						resp, err := client.Get("https://" + l.Addr().String())
						if err != nil {
							return err
						}
						return resp.Body.Close()
					}
				}
				established := newClient()
				if err := established(); err != nil {
					t.Fatal(err)
				}

				ends := turntest.Occupy(t, turnsOf(port))
				newcomer := make(chan error, 1)
				go func() { newcomer <- newClient()() }()
				synctest.Wait()
				if err := established(); err != nil {
					t.Errorf("the established client: %v", err)
				}
				if got := port.Handshakes(); got != 1 || len(newcomer) > 0 {
					t.Errorf("%d handshakes are waiting, want the new client's", got)
				}
				ends[0]()
				if err := <-newcomer; err != nil {
					t.Errorf("the new client: %v", err)
				}
			})
		})
	}
}
