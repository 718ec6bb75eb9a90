package peer

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

const (
	namedAddress = "n2.test:1"
	hintAddress  = "192.0.2.1:1"
)

// withHint gives n a hint for a member, and returns the member's endpoint. routes maps namedAddress
// and hintAddress to in-memory addresses. A dial without a route hangs.
func withHint(n *Network, member Endpoint, routes map[string]string) Endpoint {
	member.Address = namedAddress
	n.hints.put(Hint{member, netip.MustParseAddrPort(hintAddress).Addr()}, true)
	n.cfg.Dial = func(ctx context.Context, _, address string) (net.Conn, error) {
		if to := routes[address]; to != "" {
			return memnet.Dial(ctx, to)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return member
}

// TestUnreachableHintIsHarmless covers NAT, where the source address is not the member's.
func TestUnreachableHintIsHarmless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, _ := startNetwork(t, "n1", fakeNode{})
		n2, member := startNetwork(t, "n2", fakeNode{})
		member = withHint(n1, member, map[string]string{namedAddress: member.Address})
		elapsed.AtMost(t, 0, "a dial to a running member", func() {
			if err := n1.Probe(member, time.Minute); err != nil {
				t.Error(err)
			}
		})
		n2.Close()
		for _, limit := range []time.Duration{hintTimeout, 0} { // the first attempt drops the hint
			elapsed.AtMost(t, limit, "a dial to a stopped member", func() {
				if err := n1.Probe(member, time.Minute); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("Probe = %v, want ECONNREFUSED", err)
				}
			})
		}
	})
}

// memberNode is a fakeNode that has a log.
type memberNode struct{ fakeNode }

func (memberNode) Configuration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: "n1"}}}
}

func TestRejectionAtHintIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, caller := startNetwork(t, "n1", fakeNode{})
		_, rejecting := startNetwork(t, "n2", fakeNode{removed: caller.ID})
		n1.cfg.Node = memberNode{}
		for _, member := range []Endpoint{
			rejecting,
			{ID("n2", RandomID()), rejecting.Address}, // fakeNode panics if it is told of another incarnation
		} {
			member = withHint(n1, member, map[string]string{namedAddress: memnet.Address(), hintAddress: member.Address})
			if err := n1.Probe(member, time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("Probe = %v, want the error of the peer address", err)
			}
		}
	})
}

func TestHintDoesNotLeadToCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, _ := startNetwork(t, "n1", fakeNode{})
		original, member := startNetwork(t, "n2", fakeNode{})
		clone, at := startNetwork(t, "n2", fakeNode{})
		clone.cfg.Self = member.ID
		member = withHint(n1, member, map[string]string{namedAddress: member.Address, hintAddress: at.Address})
		if err := n1.Probe(member, time.Second); err != nil || n1.Starts().Last(member.ID) != original.Start() {
			t.Fatalf("Probe = %v and recorded %v, want the original's start", err, n1.Starts().Last(member.ID))
		}
		original.Close()
		if err := n1.Probe(member, time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("Probe = %v, want the error of the peer address", err)
		}
	})
}

func TestHintSources(t *testing.T) {
	for _, row := range []struct {
		name         string
		hello        Hello
		member, want bool
	}{
		{"member", Hello{ClusterID: "c"}, true, true},
		{"joining node", Hello{Joining: true}, false, true},
		{"removed member", Hello{ClusterID: "c"}, false, false},
		{"other cluster", Hello{ClusterID: "d", Joining: true}, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n2, caller := startNetwork(t, "n2", fakeNode{})
			node := fakeNode{}
			if !row.member {
				node.removed = caller.ID
			}
			n1, callee := startNetwork(t, "n1", node)
			row.hello.To, row.hello.Address = callee.ID, namedAddress
			r, err := n2.handshake(t.Context(), callee.Address, callee.Address, KindProbe, row.hello)
			if err != nil {
				t.Fatal(err)
			}
			r.close()
			if e, _ := n1.hints.find(Endpoint{caller.ID, namedAddress}); (e != nil) != row.want {
				t.Errorf("%s: hint = %v, want one: %v", row.name, e, row.want)
			}
		})
	}
}
