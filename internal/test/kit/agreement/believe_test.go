package agreement_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/agreement"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// TestCompareSeesEveryDifference checks that Compare detects each kind of difference in isolation.
func TestCompareSeesEveryDifference(t *testing.T) {
	hold := agreement.Hold{Name: "a", Token: 1}
	crowd := []agreement.Report{{Holds: []agreement.Hold{hold}, Waits: map[string]int{"b": 1}}}
	state := func(holds map[agreement.Hold]string, waits map[string]int) agreement.State {
		return agreement.State{Holds: holds, Waits: waits}
	}
	same := state(map[agreement.Hold]string{hold: "x"}, map[string]int{"b": 1})
	if d := agreement.Compare(crowd, same, crowd, true); !d.None() {
		t.Errorf("identical states differ: %v", d)
	}
	for what, s := range map[string]agreement.State{
		"not held":                  state(nil, map[string]int{"b": 1}),
		"unknown holder":            state(map[agreement.Hold]string{hold: "x", {Name: "a", Token: 2}: "y"}, map[string]int{"b": 1}),
		"not in a queue":            state(map[agreement.Hold]string{hold: "x"}, nil),
		"unknown waiter":            state(map[agreement.Hold]string{hold: "x"}, map[string]int{"b": 2}),
		"granted to another client": state(map[agreement.Hold]string{{Name: "a", Token: 2}: "y"}, map[string]int{"b": 1}),
	} {
		if d := agreement.Compare(crowd, s, crowd, true); d.None() {
			t.Errorf("%s: no difference", what)
		}
	}
	operated := []agreement.Report{{Holds: []agreement.Hold{{Name: "op/a", Token: 1}}}}
	if d := agreement.Compare(operated, state(nil, nil), operated, false); !d.None() {
		t.Errorf("a hold that an operator just ended was reported: %v", d)
	}
	if d := agreement.Compare(operated, state(nil, nil), operated, true); d.None() {
		t.Error("a hold that an operator ended long ago was not reported")
	}
}

var inMemory = client.WithDialOptions(grpc.WithContextDialer(memnet.Dial))

// serve runs a server until the test ends and returns a client connected to it.
func serve(t *testing.T) (context.Context, *server.Server, *client.Client) {
	t.Helper()
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, err := server.New(server.Config{Listener: l, InMemory: true})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	observer, err := client.New([]string{l.Addr().String()}, inMemory)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { observer.Close() })
	return ctx, srv, observer
}

// TestCrowdsAgreeWithServerWithoutFaults checks that crowds become idle, agree with the server
// and leave nothing behind.
func TestCrowdsAgreeWithServerWithoutFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, srv, observer := serve(t)
		var crowds agreement.Crowds
		for i := range 4 {
			cfg := agreement.Config{
				Endpoints: []string{srv.Addr().String()}, Owner: fmt.Sprint("crowd", i), Seed: uint64(i), Hot: 2, Callers: 4, Locks: 200,
				MinTTL: 300 * time.Millisecond, MaxTTL: time.Second, Pause: 20 * time.Millisecond,
				Options: []client.Option{inMemory},
			}
			if i%2 == 1 {
				cfg.Options = append(cfg.Options, client.WithUnary())
			}
			c, err := agreement.Start(cfg)
			if err != nil {
				t.Fatal(err)
			}
			crowds = append(crowds, c)
		}
		for range 3 {
			time.Sleep(700 * time.Millisecond)
			ops, err := agreement.Round(ctx, observer, crowds, 3*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%d operations", ops)
		}
		for _, c := range crowds {
			c.Close()
		}
	})
}

// party is a Party that always returns the same reports.
type party []agreement.Report

func (p party) Tell(agreement.Order) error           { return nil }
func (p party) Reports() ([]agreement.Report, error) { return p, nil }

// TestTwice checks that Twice detects a hold that the server lacks and a violation that a
// client reports, and that it skips the comparison if the server is unreachable.
func TestTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, _, observer := serve(t)
		gone, away := context.WithCancel(ctx)
		away()
		fine, broken := party{{}}, party{{Faults: []string{"a promise"}}}
		wrong := party{{Holds: []agreement.Hold{{Name: "a", Token: 1}}}}
		for _, x := range []struct {
			what  string
			ctx   context.Context
			party party
			fails bool
		}{
			{"they agree", ctx, fine, false},
			{"not held", ctx, wrong, true},
			{"a broken promise", ctx, broken, true},
			{"unreachable", gone, wrong, false},
			{"unreachable, with a broken promise", gone, broken, true},
		} {
			if err := agreement.Twice(x.ctx, observer, x.party); (err != nil) != x.fails {
				t.Errorf("%s: err = %v, want an error: %v", x.what, err, x.fails)
			}
		}
	})
}
