//go:build linux

package benchmarks

import (
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// memoryCap runs a process that cannot allocate more than 1.5 GiB.
var memoryCap = []string{"prlimit", "--data=" + strconv.Itoa(1536<<20)}

// toolCommands lists every command that reads more than one lock, and a few that should not.
var toolCommands = []string{
	"lock get held/7", "lock why awaited", "lock ls", "lock ls held/7777", "lock ls --waiting", "lock ls --mode shared", "lock ls --owner healthy",
	"lock history held/7", "lock history --prefix held/7777", "lock history --failed", "lock history --at 0s", "lease ls", "lease ls --owner healthy",
	"workers", "doctor", "cluster status", "__complete lock get held/", "__complete lease get 7",
}

// toolPaths lists the HTTP listings, including the requests of each console page.
var toolPaths = []string{
	"/metrics", "/readyz", "/v1/cluster/status", "/v1/cluster/health", "/v1/leases/list", "/v1/leases/list?owner=healthy", "/v1/locks/list",
	"/v1/locks/list?waiting=true", "/v1/locks/list?contains=/workers/", "/v1/locks/list?metadataKey=value", "/v1/locks/explain?name=awaited",
	"/v1/locks/history?filter=failed", "/v1/locks/history?name=held/7",
}

// BenchmarkTools runs the operator's tools against three members that hold b.N locks, all under a memory cap. It prints
// what each tool costs, and the figures for sizing a member. It fails if a tool does, or if a healthy holder loses its lock.
func BenchmarkTools(b *testing.B) {
	if b.N == 1 {
		return // the trial run of the testing package
	}
	c := startLargeCluster(b)
	holders, leader := c.holdHealthyLocks(), c.Leader()
	fmt.Printf("%-44s %8s %8s %12s %12s\n", "", "seconds", "MiB", "output KiB", "servers' CPU")
	for _, command := range toolCommands {
		c.measure(command, func() (int64, int) { return c.run(strings.Fields(command)...) })
	}
	for _, path := range toolPaths {
		c.measure(path, func() (int64, int) { return c.get(leader, path), 0 })
	}
	c.measure("the MCP tools", c.callMCPTools)
	c.measure("the first events of a watch from revision 1", func() (int64, int) { return c.get(leader, "/v1/locks/watch?prefix=held/&fromRevision=1"), 0 })
	backup := filepath.Join(b.TempDir(), "backup")
	c.measure("cluster backup", func() (int64, int) { return c.run("cluster", "backup", backup) })
	c.measure("cluster restore", func() (int64, int) { return c.run("cluster", "restore", backup, "--data-dir", b.TempDir()) })
	c.reportConsoles()
	c.reportSizing()
	for _, lock := range holders {
		if err := lock.Err(); err != nil {
			b.Errorf("a healthy holder lost its lock: %v", err)
		}
	}
}

type largeCluster struct {
	*process.Group
	b *testing.B
}

func startLargeCluster(b *testing.B) largeCluster {
	c := largeCluster{process.NewGroup(b, nil, "--metrics-groups", "held/,healthy/"), b}
	for _, m := range c.Members {
		m.HTTP, m.Wrap = process.FreeAddress(b), memoryCap
		m.Args = append(m.Args, "--http-address", m.HTTP)
	}
	c.Start()
	acquireMany(c.Leader().Server, b.N, 2*time.Hour)
	return c
}

// holdHealthyLocks starts holders with a TTL of 5 s, a waiter and a worker.
func (c largeCluster) holdHealthyLocks() (holders []*client.Lock) {
	ctx := c.b.Context()
	for _, name := range []string{"awaited", "healthy/1", "healthy/2", "group/workers/1/1-00000000", "group/items/a"} {
		lock, err := process.NewClient(c.b, c.Endpoints()).Acquire(ctx, name, client.TTL(5*time.Second), client.Owner("healthy"))
		if err != nil {
			c.b.Fatal(err)
		}
		holders = append(holders, lock)
	}
	go process.NewClient(c.b, c.Endpoints()).Acquire(ctx, "awaited") // ends with the benchmark
	c.Leader().AwaitWaiter("awaited")
	return holders
}

// measure prints the cost of a tool, which returns the size of its output and its peak memory in MiB.
func (c largeCluster) measure(name string, tool func() (int64, int)) {
	began, before := time.Now(), c.cpu()
	bytes, mib := tool()
	fmt.Printf("%-44s %8.2f %8d %12d %12.2f\n", name, time.Since(began).Seconds(), mib, bytes>>10, (c.cpu() - before).Seconds())
}

// command prepares a distlock command. GNU time reports its peak memory, because a direct child would inherit ours.
func (c largeCluster) command(args ...string) (cmd *exec.Cmd, peakMiB func() int) {
	report := filepath.Join(c.b.TempDir(), "peak")
	cmd = exec.Command("/usr/bin/time", append([]string{"-q", "-f", "%M", "-o", report, memoryCap[0], memoryCap[1], process.Binary}, args...)...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+strings.Join(c.Endpoints(), ","))
	return cmd, func() int { return numberIn(c.b, report, `(\d+)`) >> 10 }
}

func (c largeCluster) run(args ...string) (bytes int64, peakMiB int) {
	var stderr strings.Builder
	var stdout byteCounter
	cmd, peak := c.command(args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	foundProblem := args[0] == "doctor" && process.ExitCode(err) == 1 // so many locks are near the default limits
	if err != nil && !foundProblem {
		c.b.Errorf("%v: %v: %.300s", args, err, &stderr)
	}
	return int64(stdout), peak()
}

type byteCounter int64

func (n *byteCounter) Write(data []byte) (int, error) {
	*n += byteCounter(len(data))
	return len(data), nil
}

// get reads up to 4 MiB of a response.
func (c largeCluster) get(m *process.Member, path string) int64 {
	resp, err := http.Get("http://" + m.HTTP + path)
	if err != nil {
		c.b.Fatal(err)
	}
	defer resp.Body.Close()
	bytes, err := io.Copy(io.Discard, io.LimitReader(resp.Body, 4<<20))
	if err != nil || resp.StatusCode != http.StatusOK {
		c.b.Errorf("%s: status %d, %v", path, resp.StatusCode, err)
	}
	return bytes
}

func (c largeCluster) callMCPTools() (bytes int64, peakMiB int) {
	cmd, peak := c.command("mcp")
	cmd.Dir = c.b.TempDir()
	child := process.StartChild(c.b, cmd)
	for id, request := range []string{
		`"initialize","params":{"protocolVersion":"2025-06-18","capabilities":{},"clientInfo":{"name":"benchmark","version":"1"}}`,
		`"tools/call","params":{"name":"acquire","arguments":{"names":["agent"],"reason":"measuring"}}`,
		`"tools/call","params":{"name":"status","arguments":{}}`,
		`"tools/call","params":{"name":"who","arguments":{}}`,
		`"tools/call","params":{"name":"release","arguments":{"all":true}}`,
	} {
		fmt.Fprintf(child.In, `{"jsonrpc":"2.0","id":%d,"method":%s}`+"\n", id, request)
		child.Out.Scan()
		if answer := child.Out.Text(); !strings.Contains(answer, `"result"`) || strings.Contains(answer, `"isError":true`) {
			c.b.Errorf("%s: %.300s", request, answer)
		}
		bytes += int64(len(child.Out.Bytes()))
	}
	child.In.Close()
	cmd.Wait()
	return bytes, peak()
}

// reportConsoles sends the leader the polls of five open consoles, and reports their share of its CPU.
func (c largeCluster) reportConsoles() {
	const period = 2 * time.Minute // Go collects garbage at least this often, so both measurements include that
	leader := c.Leader()
	share := func(consoles int) float64 {
		began, before := time.Now(), cpuOf(leader)
		for range period / (2 * time.Second) {
			for range consoles {
				c.get(leader, "/metrics?console")
				c.get(leader, "/v1/cluster/status")
				c.get(leader, "/v1/cluster/health")
			}
			time.Sleep(2 * time.Second)
		}
		return 100 * float64(cpuOf(leader)-before) / float64(time.Since(began))
	}
	c.b.ReportMetric(share(0), "%CPU-idle")
	c.b.ReportMetric(float64(memoryOf(leader, "RssAnon")), "MiB-at-rest")
	c.b.ReportMetric(share(5), "%CPU-with-five-consoles")
}

// reportSizing reports the most that a member has needed, and then restarts a follower and adds a member.
func (c largeCluster) reportSizing() {
	leader, peak := c.Leader(), 0
	for _, m := range c.Members {
		peak = max(peak, memoryOf(m, "VmHWM"))
	}
	c.b.ReportMetric(float64(peak), "MiB-at-peak")
	var disk int64
	filepath.Walk(leader.DataDir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			disk += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	c.b.ReportMetric(float64(disk>>20), "MiB-on-disk")

	catchUp := func(m *process.Member, start func()) float64 {
		began := time.Now()
		start()
		process.WaitFor(c.b, c.b.Context(), func() bool {
			status, _ := m.Status()
			return int(status.GetLocks()) >= c.b.N
		})
		return time.Since(began).Seconds()
	}
	follower := c.Others(leader)[0]
	follower.Kill()
	c.b.ReportMetric(catchUp(follower, follower.Spawn), "s-to-restart")
	fourth := c.Add()
	fourth.Wrap = memoryCap
	c.b.ReportMetric(catchUp(fourth, func() { c.Join(fourth, leader) }), "s-to-join")
}

func (c largeCluster) cpu() (total time.Duration) {
	for _, m := range c.Members {
		total += cpuOf(m)
	}
	return total
}

// cpuOf adds the fields utime and stime, which count hundredths of a second.
func cpuOf(m *process.Member) time.Duration {
	stat := fmt.Sprintf("/proc/%d/stat", m.Cmd.Process.Pid)
	return time.Duration(numberIn(m.T, stat, `\) (?:\S+ ){11}(\d+)`)+numberIn(m.T, stat, `\) (?:\S+ ){12}(\d+)`)) * 10 * time.Millisecond
}

// memoryOf returns a field of the process's status in MiB.
func memoryOf(m *process.Member, field string) int {
	return numberIn(m.T, fmt.Sprintf("/proc/%d/status", m.Cmd.Process.Pid), field+`:\s+(\d+)`) >> 10
}

// numberIn returns the number that the pattern's group matches in a file.
func numberIn(t testing.TB, file, pattern string) int {
	text, err := os.ReadFile(file)
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s does not match %s: %v", file, pattern, err)
	}
	n, _ := strconv.Atoi(string(match[1]))
	return n
}
