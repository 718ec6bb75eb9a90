package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// With its default checks, HAProxy sends new connections to a frozen member for about ten seconds. docs/cluster.md has the quick ones.
const defaultChecks, quickChecks = "inter 2s fall 3 rise 2", "inter 250ms fall 2 rise 1"

// haproxy balances TCP connections round robin, and checks /readyz. It never closes a connection to a frozen member.
type haproxy struct {
	*process
	admin   string // the address of its command socket
	members int
}

func startHAProxy(ctx context.Context, dir, checks string, members []member, ports []testbedPorts) (*haproxy, error) {
	admin, err := freePorts(1)
	if err != nil {
		return nil, err
	}
	h := &haproxy{admin: loopback(admin[0]), members: len(members)}
	config := fmt.Sprintf(`global
  maxconn 2000
  stats socket ipv4@%s level admin
defaults
  mode tcp
  balance roundrobin
  option httpchk GET /readyz
  default-server %s
  timeout connect 5s
  timeout client 1m
  timeout server 1m
`, h.admin, checks)
	grpc, http := "listen grpc\n  bind "+loopback(ports[0].frontGRPC)+"\n", "listen http\n  bind "+loopback(ports[0].frontHTTP)+"\n"
	for i, m := range members {
		grpc += fmt.Sprintf("  server m%d %s check port %d\n", i, loopback(m.clientPort), ports[i].http)
		http += fmt.Sprintf("  server m%d %s check\n", i, loopback(ports[i].http))
	}
	file := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config+grpc+http), 0o600); err != nil {
		return nil, err
	}
	if h.process, err = startProcess([]string{"haproxy", "-db", "-f", file}); err != nil {
		return nil, err
	}
	return h, waitUntil(ctx, listens(admin[0]), h.process)
}

// allMembers is an argument of route.
const allMembers = -1

// route sends new connections only to the member with this index, or to allMembers.
func (h *haproxy) route(only int) error {
	var commands []string
	for i := range h.members {
		weight := 0
		if only == i || only == allMembers {
			weight = 1
		}
		commands = append(commands, fmt.Sprintf("set weight grpc/m%d %d;set weight http/m%[1]d %[2]d", i, weight))
	}
	conn, err := net.Dial("tcp", h.admin)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := fmt.Fprintln(conn, strings.Join(commands, ";")); err != nil {
		return err
	}
	reply, err := io.ReadAll(conn)
	if complaint := strings.TrimSpace(string(reply)); complaint != "" {
		return fmt.Errorf("HAProxy did not set the weights: %s", complaint)
	}
	return err
}
