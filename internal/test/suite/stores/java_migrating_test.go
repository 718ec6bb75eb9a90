//go:build java

package stores

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
)

// javaPorts runs the ported examples twice. It takes the server's URL and the examples.
const javaPorts = `
import io.github.distlock.*;
import io.github.distlock.spring.*;
import java.time.*;

class Ports {
    static void importOrders() { System.out.print("import "); }
    static void sendDigest() { System.out.print("digest "); }
    static void charge() { System.out.print("charge "); }

    public static void main(String[] args) throws Exception {
        try (Distlock client = Distlock.builder(%q).build()) {
            for (int run = 0; run < 2; run++) {
                %s
            }
        }
    }
}`

// TestJavaMigrating runs the new side of the Java diffs in docs/migrating.md. The throttle must skip its second run.
func TestJavaMigrating(t *testing.T) {
	var examples strings.Builder
	removedOrMarker := regexp.MustCompile(`(?m)^(-.*|\+)`)
	for _, block := range exampletest.Blocks(t, "docs/migrating.md", "diff java") {
		fmt.Fprintf(&examples, "{\n%s\n}\n", removedOrMarker.ReplaceAllString(block, ""))
	}
	_, httpURL := serveJava(t)
	source := filepath.Join(t.TempDir(), "Ports.java")
	if err := os.WriteFile(source, fmt.Appendf(nil, javaPorts, httpURL, &examples), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := java(source).CombinedOutput()
	if want := "import digest charge import charge "; err != nil || !strings.Contains(string(out), want) {
		t.Errorf("output = %q, %v; want %q", out, err, want)
	}
}
