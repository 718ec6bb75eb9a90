//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// attackers is the number of concurrent attacking connections.
const attackers = 8

// attackerBuffer is the size of an attacker's send buffer. Filling the default of several MiB with small
// frames takes many seconds of CPU time, which would slow the legitimate client without involving the server.
const attackerBuffer = 64 << 10

// attackEnv makes the test binary run one kind of attack instead of the tests.
const attackEnv = "DISTLOCK_E2E_ATTACK"

// attackKinds lists the attacks that a single peer can mount. Each runs on one connection until
// the connection closes. The CVE numbers refer to similar vulnerabilities in other servers.
var attackKinds = []attackKind{
	{"resets", func(c *http2test.Conn) error { // CVE-2023-44487
		for {
			id, err := c.Begin(pb.LockService_List_FullMethodName)
			if err == nil {
				err = c.WriteRSTStream(id, http2.ErrCodeCancel)
			}
			if err != nil {
				return err
			}
		}
	}},
	{"resets of complete requests", func(c *http2test.Conn) error {
		msg, err := http2test.Message(&pb.ListRequest{PageSize: 1000})
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.LockService_List_FullMethodName)
			if err == nil {
				err = c.WriteData(id, true, msg)
			}
			if err == nil {
				err = c.WriteRSTStream(id, http2.ErrCodeCancel)
			}
		}
		return err
	}},
	{"continuations", func(c *http2test.Conn) error { // CVE-2024-27316
		id, block := c.Headers(pb.LockService_List_FullMethodName)
		err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block})
		for n := 0; err == nil; n++ {
			_, block := c.Headers("", fmt.Sprint("x-", n), strings.Repeat("x", 8000))
			err = c.WriteContinuation(id, false, block)
		}
		return err
	}},
	{"metadata", func(c *http2test.Conn) error {
		pad := strings.Repeat("x", 15<<10)
		for {
			if _, err := c.Begin(pb.LockService_List_FullMethodName, "x-pad", pad); err != nil {
				return err
			}
		}
	}},
	{"settings", func(c *http2test.Conn) error { // CVE-2019-9515
		for {
			if err := c.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}); err != nil {
				return err
			}
		}
	}},
	{"pings", func(c *http2test.Conn) error { // CVE-2019-9512
		for {
			if err := c.WritePing(false, [8]byte{}); err != nil {
				return err
			}
		}
	}},
	{"windows", func(c *http2test.Conn) error {
		for {
			if err := c.WriteWindowUpdate(0, 1); err != nil {
				return err
			}
		}
	}},
	{"priorities", func(c *http2test.Conn) error { // CVE-2019-9513
		for n := uint32(1); ; n += 2 {
			if err := c.WritePriority(n&(1<<31-1), http2.PriorityParam{StreamDep: n + 2&(1<<31-1), Weight: byte(n)}); err != nil {
				return err
			}
		}
	}},
	{"empty frames", func(c *http2test.Conn) error { // CVE-2019-9518
		id, err := c.Begin(pb.StreamService_Multiplex_FullMethodName)
		for err == nil {
			err = c.WriteData(id, false, nil)
		}
		return err
	}},
	{"one-byte frames", func(c *http2test.Conn) error { // CVE-2019-9511
		id, err := c.Begin(pb.StreamService_Multiplex_FullMethodName)
		if err == nil {
			err = c.WriteData(id, false, []byte{0, 0, 15, 0, 0})
		}
		for err == nil {
			err = c.WriteData(id, false, []byte{0})
		}
		return err
	}},
	{"truncated requests", func(c *http2test.Conn) error {
		part := append([]byte{0, 0, 1, 0, 0}, make([]byte, 16<<10-5)...)
		for {
			id, err := c.Begin(pb.LockService_List_FullMethodName)
			for n := 0; n < 3 && err == nil; n++ {
				err = c.WriteData(id, false, part)
			}
			if err != nil {
				return err
			}
		}
	}},
	{"trailing data after a request", func(c *http2test.Conn) error {
		msg, err := http2test.Message(&pb.WatchRequest{Prefix: "other/"})
		rest := make([]byte, 16<<10) // empty messages
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.LockService_Watch_FullMethodName)
			if err == nil {
				err = c.WriteData(id, false, msg)
			}
			for n := 0; n < 3 && err == nil; n++ {
				err = c.WriteData(id, false, rest)
			}
		}
		return err
	}},
	{"unread operation responses", func(c *http2test.Conn) error {
		err := c.WriteSettings(http2test.Lazy())
		var many pb.MultiplexRequest
		for i := range 1000 {
			many.Operations = append(many.Operations, &pb.Operation{Id: uint64(i + 1), Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{1}}}})
		}
		msg, _ := http2test.Message(&many)
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.StreamService_Multiplex_FullMethodName)
			for n := len(msg); n < 60<<10 && err == nil; n += len(msg) {
				err = c.WriteData(id, false, msg)
			}
		}
		return err
	}},
	{"renewals of missing leases", func(c *http2test.Conn) error {
		err := c.WriteSettings(http2test.Lazy())
		gone := make([]uint64, 10_000)
		for i := range gone {
			gone[i] = 120
		}
		msg, _ := http2test.Message(&pb.KeepAliveRequest{LeaseIds: gone})
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.LeaseService_KeepAlive_FullMethodName)
			if err == nil {
				err = c.WriteData(id, true, msg)
			}
		}
		return err
	}},
	{"unread small responses", func(c *http2test.Conn) error {
		err := c.WriteSettings(http2test.Lazy())
		for err == nil {
			err = checkHealth(c)
		}
		return err
	}},
	{"very many headers", func(c *http2test.Conn) error {
		var more []string
		for i := range 440 {
			more = append(more, "x"+string(rune('a'+i%20))+string(rune('a'+i/20)), "")
		}
		for {
			if _, err := c.Begin(pb.LockService_List_FullMethodName, more...); err != nil {
				return err
			}
		}
	}},
	{"resets mixed with valid calls", func(c *http2test.Conn) error {
		for {
			err := checkHealth(c)
			for n := 0; n < 20 && err == nil; n++ {
				var id uint32
				if id, err = c.Begin(pb.LockService_List_FullMethodName); err == nil {
					err = c.WriteRSTStream(id, http2.ErrCodeCancel)
				}
			}
			if err != nil {
				return err
			}
		}
	}},
	{"health checks", func(c *http2test.Conn) error {
		for {
			if err := checkHealth(c); err != nil {
				return err
			}
		}
	}},
	{"slow headers", func(c *http2test.Conn) error {
		_, block := c.Headers(pb.LockService_List_FullMethodName)
		for i := range block {
			head := []byte{0, 0, 1, byte(http2.FrameContinuation), 0, 0, 0, 0, 1}
			if i == 0 {
				head[3] = byte(http2.FrameHeaders)
			}
			if _, err := c.Write(append(head, block[i])); err != nil {
				return err
			}
			time.Sleep(100 * time.Millisecond)
		}
		return io.EOF
	}},
	{"unread watches", func(c *http2test.Conn) error {
		err := c.WriteSettings(http2test.Lazy())
		msg, _ := http2test.Message(&pb.WatchRequest{})
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.LockService_Watch_FullMethodName)
			if err == nil {
				err = c.WriteData(id, true, msg)
			}
		}
		return err
	}},
	{"broken frames", func(c *http2test.Conn) error {
		for range 10 {
			id, _ := c.Begin(pb.LockService_Acquire_FullMethodName)
			c.WriteData(id, false, []byte{0, 0, 0, 0, 200, 1, 2, 3}) // declares a length of 200 bytes
			c.WriteData(id, id%4 == 1, []byte{9, 0xff, 0xff, 0xff, 0xff})
		}
		c.WriteRawFrame(http2.FrameType(0xee), 0xff, 0, make([]byte, 100))
		return c.WriteRawFrame(http2.FrameHeaders, 0, 1<<30+1, []byte{0xff, 0xff, 0xff})
	}},
	{"HTTP/1", nil},
	{flooding, nil},
	{renewing, nil},
	{"unread messages of full renewals", sendFullMessages(&pb.Operation{Call: &pb.Operation_KeepAlive{
		KeepAlive: &pb.KeepAliveRequest{LeaseIds: slices.Repeat([]uint64{127}, 10_000)},
	}})},
	{"unread messages of overlong lists", sendFullMessages(&pb.Operation{Call: &pb.Operation_Acquire{
		Acquire: &pb.AcquireRequest{Names: make([]string, 500_000)},
	}})},
}

// sendFullMessages returns an attack that opens streams, sends nearly 1 MiB of one operation on each, and never reads.
func sendFullMessages(op *pb.Operation) func(*http2test.Conn) error {
	return func(c *http2test.Conn) error {
		var many pb.MultiplexRequest
		for i := range (1<<20 - 1) / (proto.Size(op) + 16) {
			many.Operations = append(many.Operations, &pb.Operation{Id: uint64(i + 1), Call: op.GetCall()})
		}
		msg, _ := http2test.Message(&many)
		err := c.WriteSettings(http2test.Lazy())
		for err == nil {
			var id uint32
			id, err = c.Begin(pb.StreamService_Multiplex_FullMethodName)
			for i, frames := 0, slices.Collect(slices.Chunk(msg, 16<<10)); i < len(frames) && err == nil; i++ {
				err = c.WriteData(id, false, frames[i])
				if i == 0 {
					time.Sleep(50 * time.Millisecond) // the server widens the window once it has read the message's length
				}
			}
		}
		return err
	}
}

type attackKind struct {
	name string
	run  func(*http2test.Conn) error
}

// resetsCalls reports whether the attack starts calls and cancels them.
func (k attackKind) resetsCalls() bool { return strings.HasPrefix(k.name, "resets") }

// minThroughput returns the share of its throughput that a legitimate client must keep.
func (k attackKind) minThroughput() float64 {
	switch {
	case slices.Contains(saturating, k.name):
		return 0.1
	case k.resetsCalls(): // the rate limit still admits at least 1,000 calls per second on each connection
		return 1.0 / 3
	}
	return 0.5
}

const flooding, renewing = "a flood", "renewals of the same leases"

// saturating lists the attacks that keep the CPUs busy with complete requests or new connections.
// The server cannot distinguish them from legitimate load, and does not idle to slow them down.
var saturating = []string{
	flooding, renewing, "health checks", "unread small responses", "unread watches",
	"trailing data after a request", "broken frames", "HTTP/1",
	"pings", // gRPC closes the connection after a few, so the attacker keeps reconnecting
}

// checkHealth sends a health check without reading the response.
func checkHealth(c *http2test.Conn) error {
	id, err := c.Begin(healthpb.Health_Check_FullMethodName)
	if err == nil {
		err = c.WriteData(id, true, make([]byte, 5))
	}
	return err
}

// attack runs one kind of attack on several concurrent connections. It keeps reconnecting until
// the process is killed.
func attack(address, kind string) error {
	switch kind {
	case flooding:
		return flood(address)
	case renewing:
		return renew(address)
	}
	for _, k := range attackKinds {
		if k.name != kind {
			continue
		}
		var group sync.WaitGroup
		for range attackers {
			group.Go(func() {
				for {
					if k.run == nil {
						http1(address)
						continue
					}
					c, err := http2test.Open(address)
					if err != nil {
						time.Sleep(10 * time.Millisecond)
						continue
					}
					c.Conn.(*net.TCPConn).SetWriteBuffer(attackerBuffer)
					go io.Copy(io.Discard, c.Conn) // until it is closed
					k.run(c)
					c.Close()
				}
			})
		}
		group.Wait()
	}
	return fmt.Errorf("unknown attack %q", kind)
}

func http1(address string) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Second))
	for range 100 {
		if _, err := io.WriteString(conn, "POST /distlock.v1.LockService/List HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n\x00\x00\x00\x00\x00"); err != nil {
			return
		}
	}
	io.Copy(io.Discard, conn)
}

// flood sends requests faster than the log can write them, over both streams and unary calls. It
// never backs off, whatever the response.
func flood(address string) error {
	ctx := context.Background()
	var group sync.WaitGroup
	ttl := durationpb.New(time.Second)
	for range 4 {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		for range 8 {
			group.Go(func() {
				for {
					rpc, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
					if err != nil {
						continue
					}
					go func() {
						for {
							if _, err := rpc.Recv(); err != nil {
								return
							}
						}
					}()
					for id := uint64(1); ; {
						msg := &pb.MultiplexRequest{}
						for range 200 {
							request := rand.Uint64N(1<<62) + 1
							a := &pb.AcquireRequest{Names: []string{fmt.Sprint("flood/", rand.N(1000))}, Ttl: ttl, RequestId: request, Attempt: 1, Wait: ttl}
							msg.Operations = append(msg.Operations,
								&pb.Operation{Id: id, Call: &pb.Operation_Acquire{Acquire: a}},
								&pb.Operation{Id: id + 1, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: ttl}}},
								&pb.Operation{Id: id + 2, Call: &pb.Operation_Cancel{Cancel: &pb.CancelRequest{Id: id}}},
								&pb.Operation{Id: id + 3, Call: &pb.Operation_Abandon{Abandon: &pb.AbandonRequest{RequestId: request}}},
							)
							id += 4
						}
						if rpc.Send(msg) != nil {
							break
						}
					}
				}
			})
		}
		for range 250 {
			group.Go(func() {
				for {
					call, cancel := context.WithTimeout(ctx, time.Second)
					pb.NewLeaseServiceClient(conn).Grant(call, &pb.GrantRequest{Ttl: ttl})
					cancel()
				}
			})
		}
	}
	group.Wait()
	return nil
}

// renew renews the same leases in a tight loop and reads the responses. Every renewal is valid
// but unnecessary.
func renew(address string) error {
	ctx := context.Background()
	var group sync.WaitGroup
	for range attackers {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		group.Go(func() {
			for {
				lease, err := pb.NewLeaseServiceClient(conn).Grant(ctx, &pb.GrantRequest{Ttl: durationpb.New(time.Minute)})
				if err != nil {
					continue
				}
				rpc, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
				if err != nil {
					continue
				}
				go func() {
					for {
						if _, err := rpc.Recv(); err != nil {
							return
						}
					}
				}()
				msg := &pb.MultiplexRequest{}
				for id := range uint64(200) {
					msg.Operations = append(msg.Operations, &pb.Operation{Id: id + 1, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{lease.GetLeaseId()}}}})
				}
				for rpc.Send(msg) == nil {
				}
			}
		})
	}
	group.Wait()
	return nil
}

// attackResult is the effect of an attack on a client that acquires and releases a lock in a loop.
type attackResult struct {
	alone, attacked float64 // acquire/release pairs per second
	memory          int     // peak server memory, in MiB
}

// runAttack measures throughput before and during an attack, for at least span. The attacking
// process gets only idle CPU time, because real attackers would run on their own machines.
func runAttack(t *testing.T, kind attackKind, span time.Duration) (r attackResult) {
	t.Helper()
	srv := process.StartServer(t, "--data-dir", t.TempDir(), "--max-calls", "10000")
	victim := srv.Client()
	createLargeListing(t, t.Context(), victim)
	held, err := victim.Acquire(t.Context(), "held", client.TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	throughput := func(span time.Duration) float64 {
		began, pairs := time.Now(), 0
		for ; pairs < 100 || time.Since(began) < span; pairs++ {
			lock, err := victim.Acquire(t.Context(), "quiet")
			if err == nil {
				err = lock.Release(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		return float64(pairs) / time.Since(began).Seconds()
	}
	r.alone = throughput(span / 2)
	peak := samplePeakMemory(srv)
	cmd := exec.Command("chrt", "--idle", "0", os.Args[0], srv.Address, kind.name)
	cmd.Env = append(os.Environ(), attackEnv+"=1")
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	// Let the attackers exhaust their burst allowance. That takes longer with resets, because each one follows a call.
	throughput(4 * span)
	if kind.resetsCalls() {
		throughput(8 * span)
	}
	r.attacked = throughput(span)
	if err := held.Release(t.Context()); err != nil && explore.Long() { // on a slow machine the lease may have expired
		t.Errorf("the legitimate client lost its lease: %v", err)
	}
	r.memory = peak() >> 20
	return r
}

// TestAttacks runs the attacks that a single peer can mount with very cheap messages. A legitimate
// client must keep the attack's minThroughput, and the server's memory must stay bounded.
//
// Each kind of attack is one seed. A run without -explore runs only the first and does not check the
// measurements. The test is not parallel because it measures throughput.
func TestAttacks(t *testing.T) {
	if !explore.Long() {
		runAttack(t, attackKinds[0], 0)
		return
	}
	for seed := range explore.Seeds(t, len(attackKinds)) {
		kind := attackKinds[(seed-1)%uint64(len(attackKinds))]
		t.Run(kind.name, func(t *testing.T) { checkAttack(t, kind) })
	}
}

// checkAttack judges the throughput by the median of three rounds, because a machine's speed can
// change during one. The third round is omitted if the first two agree.
func checkAttack(t *testing.T, kind attackKind) {
	least := kind.minThroughput()
	var fast, slow int
	for fast < 2 && slow < 2 && !t.Failed() {
		var r attackResult
		t.Run("round", func(t *testing.T) { r = runAttack(t, kind, 2*time.Second) }) // its server stops with the subtest
		t.Logf("%s: the legitimate client kept %.2f of %.0f pairs per second; the server used %d MiB", kind.name, r.attacked/r.alone, r.alone, r.memory)
		if r.memory > 1024 {
			t.Error("want at most 1 GiB of memory")
		}
		if r.attacked >= least*r.alone {
			fast++
		} else {
			slow++
		}
	}
	if slow == 2 {
		t.Errorf("want at least %.2f of the throughput", least)
	}
}

// createLargeListing acquires enough locks that listing them returns about 1 MiB.
func createLargeListing(t testing.TB, ctx context.Context, c *client.Client) {
	t.Helper()
	pad := map[string]string{"pad": strings.Repeat("x", 4000)}
	for i := range 250 {
		if _, err := c.TryAcquire(ctx, fmt.Sprint("listed/", i), client.TTL(time.Hour), client.NoRenew(), client.Metadata(pad)); err != nil {
			t.Fatal(err)
		}
	}
}

// samplePeakMemory samples the server's memory until stop is called. stop returns the maximum.
func samplePeakMemory(s *process.Server) (stop func() int) {
	end, ended := make(chan struct{}), make(chan int)
	go func() {
		most := 0
		for {
			most = max(most, s.Memory())
			select {
			case <-end:
				ended <- most
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	return func() int { close(end); return <-ended }
}
