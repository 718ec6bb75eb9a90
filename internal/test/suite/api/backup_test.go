package api

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestForwardedBackupIsAuthorized checks that the leader judges the client, not the forwarding member.
func TestForwardedBackupIsAuthorized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		write := func(path, text string) string {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		token, entry := auth.NewToken("op", time.Time{})
		all := rig.StartThree(t, func(c *server.Config) {
			c.Policy, c.Tokens = write(filepath.Join(t.TempDir(), "policy"), rig.TwoRoles), write(filepath.Join(t.TempDir(), "tokens"), fmt.Sprintln(entry))
		})
		leader := all.Leader()
		follower := &rig.AuthServer{Server: all[1], Tokens: map[string]string{"op": token}}
		backup := func(principal string) error {
			stream, err := follower.Cluster().Backup(follower.As(t, principal), &pb.BackupRequest{})
			for err == nil {
				_, err = stream.Recv()
			}
			return err
		}
		if err := backup("token:op"); err != io.EOF {
			t.Errorf("an operator's backup ended with %v", err)
		}
		if err := backup("anonymous"); status.Code(err) != codes.PermissionDenied {
			t.Errorf("an anonymous backup ended with %v, want a denial", err)
		}
		write(leader.Config.Policy, strings.ReplaceAll(rig.TwoRoles, "token:op", "token:other"))
		leader.Reload()
		if err := backup("token:op"); status.Code(err) != codes.PermissionDenied {
			t.Errorf("a backup that the leader's policy forbids ended with %v, want a denial", err)
		}
	})
}
