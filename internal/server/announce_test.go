package server_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestJoinWithUnresolvedName checks that a node becomes a voter although its host name never
// resolves, both on its own and when a policy makes it wait for an operator.
func TestJoinWithUnresolvedName(t *testing.T) {
	const opsOnly = "roles: {ops: {rules: [{prefix: '', allow: [admin]}]}}\nbindings: [{role: ops, principals: ['token:ops']}]"
	for name, policy := range map[string]string{"open": "", "policy": opsOnly} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				token, entry := auth.NewToken("ops", time.Time{})
				first := rig.Start(t, rig.Durable(filepath.Join(dir, "n1")), func(c *server.Config) {
					c.NodeID, c.PeerAddress = "n1", memnet.Address()
					if policy != "" {
						c.Policy, c.Tokens = filepath.Join(dir, "policy.yaml"), filepath.Join(dir, "tokens")
						if err := errors.Join(os.WriteFile(c.Policy, []byte(policy), 0o600), os.WriteFile(c.Tokens, fmt.Appendln(nil, entry), 0o600)); err != nil {
							t.Fatal(err)
						}
					}
				}).AwaitNewestLevel()
				listen := memnet.Address()
				address := strings.Replace(listen, "127.0.0.1", "n2.test", 1)
				rig.Start(t, rig.Durable(filepath.Join(dir, "n2")), func(c *server.Config) {
					c.NodeID, c.PeerAddress, c.PeerListen, c.InsecurePeers, c.Join = "n2", address, listen, true, first.Addr().String()
				})
				time.Sleep(100 * time.Millisecond)
				if policy != "" {
					ctx := metadata.AppendToOutgoingContext(rig.Soon(t), "authorization", "Bearer "+token)
					if _, err := first.Cluster().AddMember(ctx, &pb.AddMemberRequest{Id: "n2", PeerAddress: address}); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(2 * time.Second)
				members := first.Status().GetMembers()
				if len(members) != 2 || members[1].GetRole() != lease.RoleVoter || !members[1].GetHealthy() {
					t.Errorf("members = %v, want n2 as a healthy voter", members)
				}
			})
		})
	}
}
