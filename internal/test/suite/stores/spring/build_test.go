//go:build java && linux

// Package spring builds the manual's Java projects outside the checkout, and runs them against real servers.
// client/java/integration.sh installs the artifacts first.
package spring

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
)

const docs = "../../../../../docs"

func TestMain(m *testing.M) {
	os.Setenv("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC") // saves CPU time at each start
	process.Main(m, process.Suite{Ports: porttest.E2E})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a shell command in dir, and returns its output.
func run(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// bootVersions lists the tested versions of Spring Boot. An empty one is the example's own.
var bootVersions = map[string]string{"Boot3": "3.5.16", "Boot4": ""}

// copyExample copies a project to its usual path under a new root, and sets its version of Spring Boot.
func copyExample(t *testing.T, name, boot string) (root, project string) {
	root = t.TempDir()
	project = filepath.Join(root, "docs/examples", name)
	check(t, os.CopyFS(filepath.Join(project, "src"), os.DirFS(filepath.Join(docs, "examples", name, "src"))))
	pom, err := os.ReadFile(filepath.Join(docs, "examples", name, "pom.xml"))
	check(t, err)
	if boot != "" {
		pom = regexp.MustCompile(`(starter-parent</artifactId>\s*<version>)[^<]+`).ReplaceAll(pom, []byte("${1}"+boot))
	}
	check(t, os.WriteFile(filepath.Join(project, "pom.xml"), pom, 0o600))
	return root, project
}

// buildExample builds a copy of docs/examples/spring with the documented command, and returns the path of its jar.
func buildExample(t *testing.T, boot string) string {
	root, project := copyExample(t, "spring", boot)
	build, _, _ := strings.Cut(exampletest.Block(t, "docs/examples/README.md", "sh", "report.jar"), "\n")
	run(t, root, build)
	return filepath.Join(project, "target/report.jar")
}

// TestJavaFirstProgram builds and runs the complete program in docs/java.md with that page's dependency.
func TestJavaFirstProgram(t *testing.T) {
	srv, dir := exampletest.StartProduction(t, "orders/"), t.TempDir()
	pom := "<project><modelVersion>4.0.0</modelVersion><groupId>example</groupId><artifactId>first</artifactId><version>1</version>" +
		"<dependencies>" + exampletest.Block(t, "docs/java.md", "xml", "distlock-client") + "</dependencies></project>"
	check(t, os.WriteFile(filepath.Join(dir, "pom.xml"), []byte(pom), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "Main.java"), []byte(exampletest.Block(t, "docs/java.md", "java Main.java", "main")), 0o600))
	run(t, dir, "mvn -q org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies")
	e := exampletest.Example{Command: "java -cp 'target/dependency/*' Main.java", Dir: dir, Lock: "orders/42"}
	out := run(t, dir, strings.Join(srv.Env, " ")+" "+e.Command)
	if want := "order token "; !strings.Contains(out, want) {
		t.Errorf("output = %q, want %q", out, want)
	}
	srv.CheckBusy(t, e)
	srv.CheckBroken(t, e)
}
