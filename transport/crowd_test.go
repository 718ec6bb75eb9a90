package transport

import (
	"context"
	"crypto/tls"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/turntest"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// startRenewal sends an empty renewal in the background, and returns once that has ended or is blocked.
func startRenewal(ctx context.Context, conn *grpc.ClientConn) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := pb.NewLeaseServiceClient(conn).KeepAlive(ctx, &pb.KeepAliveRequest{})
		result <- err
	}()
	synctest.Wait()
	return result
}

func TestOnlyNewClientsWaitForATurn(t *testing.T) {
	for name, creds := range map[string]credentials.TransportCredentials{
		"TLS":       credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
		"plaintext": insecure.NewCredentials(),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := &tls.Config{Certificates: []tls.Certificate{turntest.Certificate(t)}, NextProtos: []string{"h2"}}
				r := serve(t, Config{Manager: startManager(t), Security: Security{TLS: func() *tls.Config { return cfg }, Plaintext: true}})
				peers, err := memnet.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				go r.ServePeers(peers)
				newcomer, member := dial(t, r.address, grpc.WithTransportCredentials(creds)), dial(t, peers.Addr().String())
				defer newcomer.Close()
				defer member.Close()
				if err := <-startRenewal(t.Context(), r.conn); err != nil {
					t.Fatal(err)
				}

				ends := turntest.Occupy(t, &r.handshakes)
				waiting := startRenewal(t.Context(), newcomer)
				for who, conn := range map[string]*grpc.ClientConn{"an established client": r.conn, "a new member": member} {
					if err := <-startRenewal(t.Context(), conn); err != nil {
						t.Errorf("%s: %v", who, err)
					}
				}
				if got := r.Load().Handshakes; got != 1 || len(waiting) > 0 {
					t.Fatalf("%d handshakes are waiting, want the new client's", got)
				}
				ends[0]()
				if err := <-waiting; err != nil {
					t.Errorf("the new client: %v", err)
				}
			})
		})
	}
}

func TestStopEndsWaitingHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t)})
		turntest.Occupy(t, &r.handshakes)
		waiting := startRenewal(t.Context(), r.conn)
		elapsed.AtMost(t, 0, "Stop", func() { r.Stop(t.Context()) })
		if err := <-waiting; err == nil {
			t.Error("the new client was served")
		}
	})
}

// costlyTokens accepts every token, and counts the checks of the one that is costly.
type costlyTokens struct{ checks atomic.Int64 }

func (*costlyTokens) IsCostly(token string) bool { return token == "new" }

func (a *costlyTokens) Authenticate(c auth.Credentials) (auth.Identity, error) {
	if a.IsCostly(c.Token) {
		a.checks.Add(1)
	}
	return auth.Identity{Principal: "token:a"}, nil
}

func TestOnlyNewJWTsWaitForATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tokens costlyTokens
		r := serve(t, Config{Manager: startManager(t), Access: Access{Authenticator: &tokens}})
		withToken := func(token string) context.Context {
			return metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
		}
		ends := turntest.Occupy(t, &r.gate.signatures)
		abandoned, giveUp := context.WithCancel(withToken("new"))
		startRenewal(abandoned, r.conn)
		waiting := startRenewal(withToken("new"), r.conn)
		giveUp()
		if err := <-startRenewal(withToken("known"), r.conn); err != nil {
			t.Errorf("a known token: %v", err)
		}
		if n := tokens.checks.Load(); n != 0 {
			t.Errorf("%d signatures were checked outside a turn", n)
		}
		ends[0]()
		if err := <-waiting; err != nil || tokens.checks.Load() != 1 {
			t.Errorf("a new token: %v after %d checks, want success after one", err, tokens.checks.Load())
		}
		if err := <-startRenewal(withToken("new"), r.conn); err != nil { // the only free turn has not leaked
			t.Errorf("the next new token: %v", err)
		}
	})
}

func TestNewJWTsDelayNoEstablishedClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tokens costlyTokens
		r := serve(t, Config{Manager: startManager(t), Workers: 1, Access: Access{Authenticator: &tokens}})
		newToken := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer new")
		ends := turntest.Occupy(t, &r.gate.signatures)
		newcomer := dial(t, r.address)
		defer newcomer.Close()
		go pb.NewLockServiceClient(newcomer).Get(newToken, &pb.GetRequest{Name: "a"})
		synctest.Wait()
		if _, err := r.locks().Get(t.Context(), &pb.GetRequest{Name: "a"}); err != nil { // needs the only worker
			t.Fatal(err)
		}

		go r.gate.signatures.Take(t.Context()) // keeps the only free turn from all that come later
		synctest.Wait()
		replaced := startRenewal(newToken, r.conn)
		ends[0]()
		if err := <-replaced; err != nil {
			t.Errorf("a renewal with a replaced token: %v", err)
		}
	})
}
