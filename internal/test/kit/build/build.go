//go:build unix

// Package build provides the distlock binaries that tests run: this tree's, and those of earlier
// commits. It caches them in directories that git ignores, which concurrent suites can share.
package build

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/distlock/distlock/internal/test/kit/testenv"
)

// Distlock builds this tree's binary with the given build tags, copies it to dir, and returns the
// path of the copy. All suites build to the same file, which go build links again only if a
// source or a flag has changed. The copy keeps such a change away from a running suite.
func Distlock(dir string, tags ...string) (string, error) {
	root, err := repository()
	if err != nil {
		return "", err
	}
	cached := filepath.Join(root, ".tools", "test", strings.Join(append([]string{"distlock"}, tags...), "-"))
	unlock, err := lock(cached)
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := run(root, "go", "build", "-tags="+strings.Join(tags, ","), "-o", cached, "./cmd/distlock"); err != nil {
		return "", err
	}
	// Copy in another process, because a child that inherited the open file would make exec fail with ETXTBSY.
	binary := filepath.Join(dir, "distlock")
	_, err = run("", "cp", cached, binary)
	return binary, err
}

// TrackSources makes go test discard its cached result when a source of the binary changes. Call it
// from a test, because go test records only the files that are used while tests run.
var TrackSources = sync.OnceFunc(func() {
	const sources = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{println (print $.Dir "/" .)}}{{end}}` +
		`{{range .EmbedFiles}}{{println (print $.Dir "/" .)}}{{end}}{{.Dir}}{{end}}`
	root, err := repository()
	if err != nil {
		panic(err)
	}
	list, err := run(root, "go", "list", "-deps", "-f", sources, "./cmd/distlock")
	if err != nil {
		panic(err)
	}
	for _, file := range append(strings.Split(list, "\n"), filepath.Join(root, "go.mod")) {
		os.Stat(file)
	}
})

// repository returns the top-level directory, also from within a nested module.
func repository() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "distlock", "main.go")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the working directory is outside the distlock repository")
}

// lock waits until no other process or goroutine has locked path.
func lock(path string) (unlock func(), err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	file, err := os.Create(path + ".lock")
	if err != nil {
		return nil, err
	}
	for {
		switch err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); {
		case err == nil:
			return func() { file.Close() }, nil
		case !errors.Is(err, syscall.EINTR):
			file.Close()
			return nil, fmt.Errorf("locking %s: %w", path, err)
		}
	}
}

// run runs a command in dir and returns its standard output.
func run(dir, name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	// Keep the flags and the cgo setting of go test, so that its compiled packages are reused.
	// GOGC saves a third of the go command's time.
	cmd.Env = append(os.Environ(), "GOGC=400")
	cmd.Env = append(cmd.Env, testenv.Proxies()...)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
