//go:build full && (linux || darwin)

package main

import (
	"net"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

// TestGitHubActions runs testdata/github/*.txt in a mock of a job.
func TestGitHubActions(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	issuer := jwttest.Start(t)
	issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
	issuer.Trust("keys: keys.json")
	github := issuer.StartGitHub(listener)
	testscript.Run(t, testscript.Params{Dir: "testdata/github", Cmds: commands, Setup: func(env *testscript.Env) error {
		env.Setenv("HOME", env.WorkDir)
		env.Setenv("GORACE", "atexit_sleep_ms=0")
		env.Setenv("ISSUERS", issuer.File)
		env.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", github.URL)
		env.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", jwttest.GitHubRequestToken)
		return nil
	}})
}
