//go:build dependency

// Package generated runs openapi-generator, with its default options, on the document that a real server
// publishes. Each generated client then acquires, renews and releases a lock without credentials.
// `make generated-clients` installs the tools.
package generated

import (
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

func TestMain(m *testing.M) { process.Main(m, process.Suite{Ports: porttest.E2E, TestsPerCPU: 1}) }

// scripts has the command that builds and runs each program in testdata, by the name of its generator.
var scripts = map[string]string{
	"csharp": `dotnet build -v q --disable-build-servers -o out Program.csproj && dotnet out/Program.dll "$1"`,
	"java": `mvn -B -ntp -q compile dependency:build-classpath -Dmdep.outputFile=classpath &&
		java -cp "target/classes:$(cat classpath)" Program "$1"`,
	"php":  `php program.php "$1"`,
	"ruby": `ruby -Ilib program.rb "$1"`,
}

func TestGeneratedClientsHoldLocks(t *testing.T) {
	generator := os.Getenv("OPENAPI_GENERATOR")
	if generator == "" {
		t.Fatal("OPENAPI_GENERATOR is not set; run make generated-clients")
	}
	for language, script := range scripts {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			address := process.FreeAddress(t)
			server := process.StartServer(t, "--data-dir", t.TempDir(), "--http-address", address)
			server.Must("lock", "list") // waits until the server is ready
			later := newLaterRelease(address)
			front := httptest.NewServer(later)
			defer front.Close()

			dir := t.TempDir()
			run(t, dir, "java", "-jar", generator, "generate", "-g", language, "-i", "http://"+address+"/openapi.json")
			if err := os.CopyFS(dir, os.DirFS("testdata/"+language)); err != nil {
				t.Fatal(err)
			}
			run(t, dir, "sh", "-ec", script, "sh", front.URL)

			want := []string{"/v1/locks/acquire 200", "/v1/leases/keep-alive 200 with the cluster ID", "/v1/locks/release 200 with the cluster ID"}
			if got := later.calls(); !slices.Equal(got, want) {
				t.Errorf("calls = %q, want %q", got, want)
			}
			if got := server.Must("lock", "history", "orders/42", "-o", "json"); !strings.Contains(got, `"released"`) {
				t.Errorf("history = %s, want a released hold", got)
			}
		})
	}
}

func run(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(),
		"DOTNET_CLI_TELEMETRY_OPTOUT=1", "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=1", "DOTNET_NOLOGO=1", "DOTNET_GENERATE_ASPNET_CERTIFICATE=false")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}
