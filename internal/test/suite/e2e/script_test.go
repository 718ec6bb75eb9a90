//go:build full && linux

package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// docsScript returns docs/examples/with_lock.sh, changed to renew every two seconds.
func docsScript(t *testing.T) string {
	t.Helper()
	script, err := os.ReadFile("../../../../docs/examples/with_lock.sh")
	if err != nil {
		t.Fatal(err)
	}
	const renewalWait = "wl_renew_every=10"
	if !strings.Contains(string(script), renewalWait) {
		t.Fatalf("with_lock.sh has no %q:\n%s", renewalWait, script)
	}
	return strings.Replace(string(script), renewalWait, "wl_renew_every=2", 1)
}

// TestDocsScriptDetectsAnotherCluster checks that when a different cluster responds, the script
// stops its command and does not renew that cluster's lease with the same ID.
func TestDocsScriptDetectsAnotherCluster(t *testing.T) {
	t.Parallel()
	at, there := process.FreeAddress(t), rig.StoreFromOne(t)
	srv := process.StartServer(t, "--http-address", at, "--data-dir", there)
	if out := srv.Must("lock", "acquire", "a", "--ttl", "1h"); !strings.Contains(out, "token 1, lease 1") {
		t.Fatal(out)
	}
	srv.Kill()
	srv.Args = []string{"--http-address", at, "--data-dir", rig.StoreFromOne(t)}
	srv.Start()
	started := t.TempDir() + "/started"
	cmd := exec.CommandContext(t.Context(), "sh", "-c", docsScript(t), "with_lock.sh", "a", "sh", "-c", "echo $$ >"+started+"; exec sleep 1000")
	cmd.Env = append(os.Environ(), "DISTLOCK_URL=http://"+at)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	child := process.ReadPID(t, started)
	srv.Kill()
	srv.Args = []string{"--http-address", at, "--data-dir", there}
	srv.Start()
	cmd.Wait()
	if process.Alive(child) {
		t.Error("the script exited before its command")
	}
	if out := srv.Must("lock", "get", "a"); !strings.Contains(out, "held") {
		t.Errorf("the lock in the other cluster: %s", out)
	}
}
