//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// loginID is the user and group ID of the account that follows the manual on a network's machines.
const loginID = 4242

// network is a set of Debian machines, named NAME.example.com, on a bridge that leads nowhere else.
// Only the goroutine that created it may use it.
type network struct {
	t          *testing.T
	machines   map[string]*machine
	namespaces map[string]*os.File
}

// newNetwork returns a network of machines that have the files of dir in their login's home directory.
func newNetwork(t *testing.T, dir string, names ...string) *network {
	t.Helper()
	n := &network{t, map[string]*machine{}, map[string]*os.File{}}
	n.add("switch", dir).sh("ip link add bridge0 up type bridge")
	hosts := "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("192.0.2.%d %s.example.com %[2]s\n", i+1, name)
	}
	for i, name := range names {
		m, address := n.add(name, dir), fmt.Sprintf("192.0.2.%d", i+1)
		// Debian's installer maps the machine's own name to a loopback address.
		check(t, os.WriteFile(m.path("/etc/hosts"), []byte(strings.Replace(hosts, address+" ", "127.0.1.1 ", 1)), 0o644))
		m.sh(fmt.Sprintf(`groupadd -g %[1]d login; useradd -u %[1]d -g login -d /home/login -M login
			install -d -o login -g login -m 700 /home/login; ln -s /download/* /home/login`, loginID))
		cable := n.on("switch").command("/bin/sh", "-c", "ip link add "+name+" up master bridge0 type veth peer name eth0 netns /proc/self/fd/3")
		cable.ExtraFiles = []*os.File{n.namespaces[name]}
		m.run(cable)
		n.on(name).sh("ip address add " + address + "/24 dev eth0; ip link set eth0 up")
	}
	for _, m := range n.machines {
		for _, name := range names {
			m.mount(n.machines[name].path("/home/login"), "/run/homes/"+name+".example.com", "", unix.MS_BIND, "")
		}
	}
	return n
}

func (n *network) add(name, dir string) *machine {
	n.t.Helper()
	n.machines[name] = newDebian(n.t, dir)
	n.namespaces[name] = must(os.Open("/proc/thread-self/ns/net"))
	n.t.Cleanup(func() { n.namespaces[name].Close() })
	return n.machines[name]
}

// on returns a machine, and enters its network namespace. Use the result only until the next call.
func (n *network) on(name string) *machine {
	n.t.Helper()
	check(n.t, unix.Setns(int(n.namespaces[name].Fd()), unix.CLONE_NEWNET))
	return n.machines[name]
}

// remoteStubs replace ssh and scp, which reach the other machines' home directories through mounts.
const remoteStubs = `ssh() (cd "/run/homes/$1" && sh -c "${*:2}")
scp() { local to=${!#}; cp "${@:1:$#-1}" "/run/homes/${to/://}"; }
`

// login returns a command that runs a script as an ordinary user, in the home directory. The
// user's two capabilities are for the stub of sudo.
func (m *machine) login(script string) *exec.Cmd {
	cmd := m.command("/bin/bash", "-eo", "pipefail", "-c", remoteStubs+script)
	cmd.Dir, cmd.Env = "/home/login", append(cmd.Env, "HOME=/home/login")
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: loginID, Gid: loginID}
	cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SETUID, unix.CAP_SETGID}
	return cmd
}
