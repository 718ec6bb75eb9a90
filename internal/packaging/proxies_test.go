//go:build linux

package main

import (
	"strings"
	"syscall"
)

// useProxies puts the manual's proxy configurations in front of the guide's cluster. They run on lock1, whose name
// the server certificate lists.
func (n *network) useProxies() {
	n.t.Helper()
	balancer := strings.NewReplacer("bind :50051", "bind :50061", " n1.", " lock1.", " n2.", " lock2.", " n3.", " lock3.").
		Replace(documented(n.t, "docs/cluster.md", "listen distlock"))
	stop := n.startProxy("haproxy", "global\n  maxconn 100\n  stats socket ipv4@:50062\n"+balancer, "-db -f")
	// HAProxy counts a server as up until its first check, so wait for the checks.
	n.await(`test "$(echo 'show stat' | curl -s telnet://lock1.example.com:50062 | grep -c L7OK)" = 3`)
	n.sh("workstation", "distlock run proxied --context prod --token-file admin.token --endpoints lock1.example.com:50061 -- true")
	stop()

	locations := documented(n.t, "docs/console.md", "proxy_pass") + documented(n.t, "docs/http.md", "proxy_pass")
	defer n.startProxy("nginx", "daemon off; master_process off; events {}\nhttp { server {\nlisten 443 ssl;\n"+
		"ssl_certificate /etc/distlock/server.crt; ssl_certificate_key /etc/distlock/server.key;\n"+locations+"} }\n", "-c")()
	const curl = `curl -sSf --cacert pki/ca.crt -H "Authorization: Bearer $(cat admin.token)" https://lock1.example.com`
	n.await(curl + "/locks/ | grep '<title>'")
	for _, prefix := range []string{"", "/locks"} {
		contains(n.t, n.sh("workstation", curl+prefix+"/v1/cluster/who-am-i"), `"principal":"token:admin"`)
	}
	const upgrade = "-H 'Upgrade: websocket' -H 'Connection: upgrade' -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=='"
	contains(n.t, n.sh("workstation", "read -r status < <(exec "+curl+"/v1/stream -N -i "+upgrade+"); kill $!; echo $status"), " 101 ")
}

// startProxy starts a proxy on lock1, with the CA in its directory. The last flag takes the configuration file.
func (n *network) startProxy(name, config, flags string) (stop func()) {
	n.t.Helper()
	m := n.on("lock1")
	m.sh("cp /etc/distlock/ca.crt /etc/" + name + "/distlock-ca.crt; cat >/run/proxy.conf <<'END'\n" + config + "END")
	proxy := m.command("/bin/sh", "-c", "exec "+name+" "+flags+" /run/proxy.conf")
	proxy.Stderr = n.t.Output()
	check(n.t, proxy.Start())
	return func() {
		check(n.t, proxy.Process.Signal(syscall.SIGKILL))
		_ = proxy.Wait() // it reports the signal
	}
}
