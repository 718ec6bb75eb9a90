//go:build linux

// These tests install what the command builds, with the commands in docs/install.md and
// docs/production.md. Run them with `make package-installs`. They need root, but change nothing outside
// their own namespaces.
package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

const testVersion = "1.0.0-rc.1"

var (
	built     *builder // has built everything for this platform at testVersion
	repeated  string   // a directory with the same files, built under different conditions
	nextBuilt string   // a directory with the packages of version 1.0.0
)

func TestMain(m *testing.M) {
	dir := must(os.MkdirTemp("", "distlock-dist"))
	defer os.RemoveAll(dir)
	if err := buildAll(dir); err != nil {
		panic(err)
	}
	m.Run()
}

func buildAll(dir string) error {
	if err := os.Chdir("../.."); err != nil {
		return err
	}
	built, repeated, nextBuilt = must(newBuilder(testVersion, filepath.Join(dir, "first"))), filepath.Join(dir, "repeated"), filepath.Join(dir, "next")
	for _, err := range []error{built.archive(host), built.packages(host.arch), built.image(host.arch), run([]string{"packages"}, "1.0.0", host.arch, nextBuilt)} {
		if err != nil {
			return err
		}
	}
	defer syscall.Umask(syscall.Umask(0o077))
	for name, value := range map[string]string{"TZ": "Asia/Tokyo", "GOFLAGS": "-tags=portable", "GOAMD64": "v3", "CGO_ENABLED": "1"} {
		os.Setenv(name, value)
	}
	return run([]string{"archive", "packages", "image"}, testVersion, host.arch, repeated)
}

// documented returns the shell or configuration block of a page that contains marker, with release URLs
// pointing to /download.
func documented(t *testing.T, page, marker string) string {
	t.Helper()
	for _, block := range regexp.MustCompile("(?s)```(?:sh|yaml|crontab|haproxy|nginx)\n(.*?)```").FindAllStringSubmatch(string(must(os.ReadFile(page))), -1) {
		if strings.Contains(block[1], marker) {
			return strings.ReplaceAll(block[1], homepage+"/releases/latest/download", "file:///download")
		}
	}
	t.Fatalf("%s has no block with %q", page, marker)
	return ""
}

func TestBuildIsReproducible(t *testing.T) {
	entries := must(os.ReadDir(repeated))
	for _, e := range entries {
		if !bytes.Equal(must(os.ReadFile(filepath.Join(built.out, e.Name()))), must(os.ReadFile(filepath.Join(repeated, e.Name())))) {
			t.Errorf("%s differs between two builds", e.Name())
		}
	}
	if len(entries) != 4 {
		t.Errorf("got %v, want an archive, two packages and an image", entries)
	}
	if checkout := must(os.Getwd()); bytes.Contains(built.binaries[host], []byte(checkout+"/cmd")) {
		t.Errorf("the binary contains the path %s", checkout)
	}
}

func TestArchiveInstalls(t *testing.T) {
	t.Parallel()
	m := newDebian(t, built.out)
	m.sh("cd /download; sha256sum distlock_* >SHA256SUMS")
	want := fmt.Sprintf("distlock v%s (commit %s, %s, linux/%s)\n", testVersion, built.commit, runtime.Version(), host.arch)
	contains(t, m.sh("cd /run\n"+documented(t, "docs/install.md", "SHA256SUMS")+"distlock version"), ".tar.gz: OK\n", want)
	contains(t, m.sh("MANWIDTH=200 man distlock lock"), "distlock-lock-acquire(1)")
	contains(t, m.sh("MANWIDTH=200 man distlock-run"), "Run a command while holding a lock",
		"-E, --conflict-exit-code int", "(default 75)", "distlock run -- -name -- CMD")
	contains(t, m.sh("source /usr/local/share/bash-completion/completions/distlock; complete -p distlock"), "__start_distlock")
	contains(t, m.sh("tar xzOf /download/*.tar.gz LICENSE THIRD-PARTY-LICENSES"), "Apache License", "==== github.com/hashicorp/raft@", "Mozilla Public License")
}

// TestManPagesListEveryFlag checks that the conversion from help text loses no flag.
func TestManPagesListEveryFlag(t *testing.T) {
	program := filepath.Join(t.TempDir(), "distlock")
	check(t, os.WriteFile(program, built.binaries[host], 0o755))
	pages := 0
	for _, f := range built.shared {
		name, ok := strings.CutPrefix(strings.TrimSuffix(f.name, ".1"), "share/man/man1/")
		if !ok {
			continue
		}
		pages++
		_, flags, _ := strings.Cut(string(must(output(exec.Command(program, append(strings.Split(name, "-")[1:], "--help")...)))), "\nFlags:\n")
		for _, flag := range regexp.MustCompile(`(?m)^ {2,6}((?:-\w, )?--[a-z-]+)`).FindAllStringSubmatch(flags, -1) {
			contains(t, string(f.data), ".TP\n\\fB"+escape(flag[1]))
		}
	}
	if pages < 40 {
		t.Errorf("found only %d pages", pages)
	}
}

func TestMistakesAreRejected(t *testing.T) {
	for _, c := range []struct{ target, version, arch, want string }{
		{"release", "", "amd64", "set VERSION"},
		{"release", "v1.2.3", "amd64", "set VERSION"},
		{"release", "1.2.3 -X main.commit=x", "amd64", "set VERSION"},
		{"image", "1.2.3", "x86_64", "set ARCH"},
	} {
		contains(t, fmt.Sprint(run([]string{c.target}, c.version, c.arch, t.TempDir())), c.want)
	}
	contains(t, fmt.Sprint((&builder{modified: true}).release()), "uncommitted changes")
	contains(t, fmt.Sprint((&builder{out: built.out}).release()), "is not empty")
}
