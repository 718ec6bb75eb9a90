package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
)

// host is a network namespace on the experiment's bridge, with one server or client process.
type host struct {
	id      int      // servers come first, from 0
	ip      *ipShell // also keeps the namespace alive while the process is down
	args    []string
	stdout  io.Writer
	log     *os.File
	process *exec.Cmd
	killed  atomic.Bool
	exited  chan struct{}
}

func hostIP(id int) string { return fmt.Sprint("10.0.0.", 10+id) }

// ipShell is a running ip(8). Starting one per command would be too slow to partition a client during its hold.
type ipShell struct {
	pid int
	in  io.Writer
	out *bufio.Reader
}

// startIPShell starts ip with the given clone flags. It exits with the experiment, when its input is closed.
func startIPShell(cloneFlags uintptr) (*ipShell, error) {
	cmd := exec.Command("ip", "-oneline", "-batch", "-")
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: cloneFlags}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &ipShell{cmd.Process.Pid, in, bufio.NewReader(out)}, nil
}

// run runs commands that print nothing, and waits for them. ip exits if one fails.
func (s *ipShell) run(commands ...string) error {
	fmt.Fprintf(s.in, "%s\nlink show lo\n", strings.Join(commands, "\n")) // the last command's output marks the end
	if _, err := s.out.ReadString('\n'); err != nil {
		return fmt.Errorf("ip %q failed: %w", commands, err)
	}
	return nil
}

// createBridge creates the bridge in this process's namespace, and returns a shell in that namespace.
func createBridge() (*ipShell, error) {
	bridge, err := startIPShell(0)
	if err != nil {
		return nil, err
	}
	return bridge, bridge.run("link add name br0 type bridge", "address add 10.0.0.1/24 dev br0", "link set br0 up")
}

// newHost creates a namespace and connects it to the bridge.
func newHost(bridge *ipShell, id int, logPath string, args []string) (*host, error) {
	logFile, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	ip, err := startIPShell(syscall.CLONE_NEWNET)
	if err != nil {
		return nil, err
	}
	addLink := fmt.Sprintf("link add name veth%d type veth peer name eth0 netns %d", id, ip.pid)
	if err := bridge.run(addLink, fmt.Sprintf("link set veth%d master br0 up", id)); err != nil {
		return nil, err
	}
	h := &host{id: id, ip: ip, args: args, stdout: logFile, log: logFile}
	return h, ip.run("address add "+hostIP(id)+"/24 dev eth0", "link set eth0 up", "link set lo up")
}

// start starts the process in the host's namespace. The kernel kills it if the experiment exits.
func (h *host) start() error {
	h.process = exec.Command("nsenter", append([]string{"--net", "--target", fmt.Sprint(h.ip.pid)}, h.args...)...)
	h.process.Stdout, h.process.Stderr = h.stdout, h.log
	h.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := h.process.Start(); err != nil {
		return err
	}
	h.killed.Store(false)
	h.exited = make(chan struct{})
	go func() {
		err := h.process.Wait()
		if !h.killed.Load() { // an unplanned fault would invalidate the comparison
			log.Fatalf("process ended unexpectedly (%v); see %s", err, h.log.Name())
		}
		close(h.exited)
	}()
	return nil
}

// kill sends SIGKILL without waiting. exited is closed after the process's last output.
func (h *host) kill() error {
	h.killed.Store(true)
	return h.process.Process.Kill()
}

func (h *host) restart() error {
	<-h.exited
	return h.start()
}

// dropPacketsTo silently drops the packets for other hosts, by sending them to a MAC address that no host has.
func (h *host) dropPacketsTo(others []*host) error {
	var commands []string
	for _, other := range others {
		commands = append(commands, "neighbor replace "+hostIP(other.id)+" lladdr 02:00:00:00:00:01 nud permanent dev eth0")
	}
	return h.ip.run(commands...)
}

func (h *host) heal() error { return h.ip.run("neighbor flush dev eth0 nud permanent") }
