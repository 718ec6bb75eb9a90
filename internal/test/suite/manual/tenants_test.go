//go:build full && linux

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/distlock/distlock/internal/server/expect"
)

func TestTenantSnippetReadsAnUntidyList(t *testing.T) {
	s := newSession(t)
	for name, text := range map[string]string{
		"common.yaml": "- {lock: report, succeeds-every: 26h} # no final newline",
		"tenants.txt": "\ufeffada\r\n\r\n# paused\n\t bob \n \n\"cyd\"\r\nshop #2,\r\nzoë",
	} {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	snippet := regexp.MustCompile("```sh\n([^`]*tenants.txt[^`]*)```").FindStringSubmatch(read(t, "docs", "expectations.md"))[1]
	cmd := exec.Command("sh", "-c", snippet)
	cmd.Dir, cmd.Env = s.dir, s.env
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("the snippet failed: %v: %s", err, out)
	}
	list, err := expect.Load(filepath.Join(s.dir, "expectations.yaml"))
	var got []string
	for _, e := range list {
		got = append(got, e.Name)
	}
	if want := []string{"report", "backup/ada", "backup/bob", "backup/cyd", "backup/shop #2", "backup/zoë"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("locks = %q, %v; want %q", got, err, want)
	}
}
