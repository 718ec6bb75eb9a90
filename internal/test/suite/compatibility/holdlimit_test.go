//go:build promises

package compatibility

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/server"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// checkHoldLimit checks that a client that predates maximum hold times never claims to have time
// left beyond the moment at which the policy gives its lock to another client. program is a
// program for the conformance suite. A stalled machine can hide a violation, but cannot cause one.
func checkHoldLimit(t *testing.T, program string) {
	address := serveWithPolicy(t, "bindings: [{role: operator, principals: ['*']}]\nlocks: [{prefix: '', max-hold: 3s}]")
	ask := startProgram(t, append(strings.Fields(program), address))
	if a := ask(`"do":"acquire","name":"long","ttl":4`); !strings.Contains(a.Message, "the policy limits this hold") {
		t.Errorf("with a TTL above the limit: %+v", a)
	}
	for _, command := range []string{
		`"do":"grant","name":"lease","ttl":2`, `"do":"acquire","name":"explicit","under":"lease"`, `"do":"acquire","name":"implicit","ttl":2`,
	} {
		if a := ask(command); a.Error != "" {
			t.Fatalf("%s: %+v", command, a)
		}
	}
	conn := connect(t, address)
	defer conn.Close()
	names := []string{"explicit", "implicit"}
	type grant struct {
		name string
		at   time.Time
		err  error
	}
	grants := make(chan grant, len(names))
	for _, name := range names {
		go func() {
			_, err := pb.NewLockServiceClient(conn).Acquire(t.Context(), &pb.AcquireRequest{Names: []string{name}, Ttl: durationpb.New(ttl), WaitForever: true, HoldLimits: true})
			grants <- grant{name, time.Now(), err}
		}()
	}
	// The server pushes the loss to the client, so a check after the grant would prove nothing.
	reliesUntil := make(map[string]time.Time)
	samples := time.NewTicker(100 * time.Millisecond)
	defer samples.Stop()
	for waiting := len(names); waiting > 0; {
		select {
		case <-samples.C:
			for _, name := range names {
				sent := time.Now()
				a := ask(fmt.Sprintf(`"do":"check","name":%q`, name))
				if until := sent.Add(time.Duration(a.Remaining * float64(time.Second))); a.Error == "" && until.After(reliesUntil[name]) {
					reliesUntil[name] = until
				}
			}
		case g := <-grants:
			waiting--
			if until := reliesUntil[g.name]; g.err != nil || until.After(g.at) {
				t.Errorf("%s: the client relied on the lock until %v after the next grant: %v", g.name, until.Sub(g.at), g.err)
			}
			if a := ask(fmt.Sprintf(`"do":"check","name":%q`, g.name)); a.Error != "lost" {
				t.Errorf("%s, after the next grant: %+v", g.name, a)
			}
		}
	}
}

// serveWithPolicy runs a server on a loopback port, and returns its address.
func serveWithPolicy(t *testing.T, policy string) string {
	path := filepath.Join(t.TempDir(), "policy.yaml")
	if err := os.WriteFile(path, []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Listener: l, DataDir: filepath.Join(t.TempDir(), "data"), Policy: path})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

type programResponse struct {
	Remaining      float64
	Error, Message string
}

// startProgram starts a program for the conformance suite. ask sends it one command, given as
// the members of a JSON object.
func startProgram(t *testing.T, args []string) (ask func(command string) programResponse) {
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() }) // the test's context has killed it
	responses := json.NewDecoder(out)
	return func(command string) (a programResponse) {
		fmt.Fprintf(in, "{\"id\":1,%s}\n", command)
		if err := responses.Decode(&a); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		return a
	}
}
