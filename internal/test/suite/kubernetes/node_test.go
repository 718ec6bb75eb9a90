//go:build linux

package kubernetes

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// nodeIP is the address of both the DNS server and the client Service.
var nodeIP = netip.MustParseAddr("10.0.0.1")

// node simulates a Kubernetes node with its pod network, cluster DNS and Service proxy.
type node struct {
	*sandbox
	t           *testing.T
	dir         string // holds resolv.conf, secrets/NAME and claims/NAME
	lastIP      netip.Addr
	credentials []string // environment variables for clients

	mu        sync.Mutex // guards writes to the fields below, and reads outside the test's goroutine
	manifests manifests
	pods      map[int]*pod // by ordinal
}

// newNode starts a node with the chart applied, but without pods.
func newNode(t *testing.T, values string) *node {
	t.Parallel()
	n := &node{t: t, dir: t.TempDir(), lastIP: nodeIP, pods: make(map[int]*pod), sandbox: newSandbox(t)}
	n.apply(values)
	resolver := fmt.Sprintf("nameserver %s\nsearch %s.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n", nodeIP, namespaceName)
	must(t, os.WriteFile(n.path("resolv.conf"), []byte(resolver), 0o644))
	must(t, n.bind(n.path("resolv.conf"), "/etc/resolv.conf", true))
	// Without a fixed MAC address, the bridge would change its own whenever a pod comes or goes.
	must(t, n.configure("link add name pods address 02:00:00:00:00:01 type bridge\naddress add %s/24 dev pods\nlink set pods up", nodeIP))

	var servers sync.WaitGroup
	t.Cleanup(servers.Wait)
	must(t, n.do(func() error {
		conn, err := net.ListenPacket("udp", fmt.Sprintf("%s:53", nodeIP))
		if err != nil {
			return err
		}
		t.Cleanup(func() { conn.Close() })
		servers.Go(func() { n.serveDNS(conn) })
		for _, port := range n.manifests.service.Spec.Ports {
			l, err := net.Listen("tcp", fmt.Sprintf("%s:%d", nodeIP, port.Port))
			if err != nil {
				return err
			}
			t.Cleanup(func() { l.Close() })
			servers.Go(func() {
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					servers.Go(func() { n.proxy(conn, port.TargetPort.StrVal) })
				}
			})
		}
		return nil
	}))
	return n
}

func (n *node) path(elements ...string) string {
	return filepath.Join(n.dir, filepath.Join(elements...))
}

// apply renders the chart with new values. Running pods keep their old specification.
func (n *node) apply(values string) {
	m := decodeChart(n.t, releaseName, values)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.manifests = m
}

func (n *node) listPods() []*pod {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.pods))
}

// resolve returns the address of the client Service, or of a pod in the headless Service.
func (n *node) resolve(name string) (netip.Addr, bool) {
	const domain = "." + namespaceName + ".svc.cluster.local."
	n.mu.Lock()
	m := n.manifests
	n.mu.Unlock()
	for _, p := range n.listPods() {
		if name == p.name+"."+m.headless.Name+domain && m.set.Spec.ServiceName == m.headless.Name {
			return p.ip, m.headless.Spec.PublishNotReadyAddresses || p.ready()
		}
	}
	return nodeIP, name == m.service.Name+domain
}

// serveDNS answers queries until conn is closed.
func (n *node) serveDNS(conn net.PacketConn) {
	packet := make([]byte, 1500)
	for {
		size, from, err := conn.ReadFrom(packet)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if query.Unpack(packet[:size]) != nil || len(query.Questions) != 1 {
			continue
		}
		q := query.Questions[0]
		reply := dnsmessage.Message{Header: dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true}, Questions: query.Questions}
		if ip, found := n.resolve(q.Name.String()); !found {
			reply.RCode = dnsmessage.RCodeNameError
		} else if q.Type == dnsmessage.TypeA {
			reply.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: ip.As4()}}}
		}
		if data, err := reply.Pack(); err == nil {
			conn.WriteTo(data, from)
		}
	}
}

// proxy connects a client of the Service to the named port of a ready pod, if there is one.
func (n *node) proxy(client net.Conn, port string) {
	defer client.Close()
	pods := n.listPods()
	i := slices.IndexFunc(pods, (*pod).ready)
	if i < 0 {
		return
	}
	server, err := pods[i].dial(n.t.Context(), "tcp", pods[i].address(port))
	if err != nil {
		return
	}
	var requests sync.WaitGroup
	requests.Go(func() { io.Copy(server, client); server.Close() })
	io.Copy(client, server)
	client.Close()
	requests.Wait()
}
