//go:build dependency

package dependency

import (
	"path/filepath"
	"testing"
)

const module = "github.com/distlock/distlock"

const goProgram = `package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/distlock/distlock/client"
)

func main() {
	c, err := client.New(os.Args[1:])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	lock, err := c.Acquire(context.Background(), "go")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("token", lock.Token())
	if err := lock.Release(context.Background()); err != nil {
		log.Fatal(err)
	}
}
`

// isolateGo returns the environment in which the go command fetches this module from repo into a
// temporary module cache. The user's module cache serves as the proxy for all other modules.
func isolateGo(t *testing.T, repo repository) []string {
	run(t, repo.checkout, nil, "go", "mod", "download")
	return []string{
		"GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url." + repo.url + ".insteadOf",
		"GIT_CONFIG_VALUE_0=https://" + module,
		"GIT_ALLOW_PROTOCOL=file",
		"GOPRIVATE=" + module,
		"GONOPROXY=" + module,
		"GOPROXY=file://" + run(t, "", nil, "go", "env", "GOMODCACHE") + "/cache/download",
		"GOSUMDB=off", // go mod download has verified the proxy's modules against go.sum
		"GOMODCACHE=" + t.TempDir(),
		"GOFLAGS=" + run(t, "", nil, "go", "env", "GOFLAGS") + " -modcacherw", // lets the test remove the cache
		"GOWORK=off",
	}
}

// testGo builds and runs a program in a new module that requires this one.
func testGo(t *testing.T, repo repository, endpoint string) {
	dir, env := t.TempDir(), isolateGo(t, repo)
	write(t, filepath.Join(dir, "main.go"), goProgram)
	run(t, dir, env, "go", "mod", "init", "example.com/program")
	run(t, dir, env, "go", "get", module+"/client@"+repo.commit)
	checkToken(t, run(t, dir, env, "go", "run", ".", endpoint))

	// A dry run finds what breaks only go install, such as a replace directive or an embedded file
	// that the module lacks. A real run would recompile the whole server for every commit.
	run(t, dir, env, "go", "install", "-n", module+"/cmd/distlock@"+repo.commit)
}
