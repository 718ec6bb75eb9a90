//go:build linux

package kubernetes

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"
)

// imageEnv is the environment that the container image sets.
var imageEnv = []string{"PATH=/usr/bin", "DISTLOCK_DATA_DIR=/var/lib/distlock", "DISTLOCK_HTTP_ADDRESS=:50080", "DISTLOCK_METRICS_ADDRESS=:50081"}

// pod simulates what the kubelet does for one pod of the StatefulSet.
type pod struct {
	*sandbox
	node      *node
	ordinal   int
	name      string
	ip        netip.Addr
	root      string // the container's root directory
	security  *corev1.PodSecurityContext
	container corev1.Container
	env, args []string

	process *exec.Cmd
	exited  chan struct{} // closed once process has exited
}

// createPod starts a pod from the current manifests. It gets an address that no pod has had.
func (n *node) createPod(ordinal int) *pod {
	p := n.preparePod(ordinal)
	n.mu.Lock()
	n.pods[ordinal] = p
	n.mu.Unlock()
	p.start()
	return p
}

// preparePod sets up a pod's network, file system and environment.
func (n *node) preparePod(ordinal int) *pod {
	t, set := n.t, n.manifests.set
	spec := set.Spec.Template.Spec
	n.lastIP = n.lastIP.Next()
	p := &pod{
		sandbox: newSandbox(t), node: n, ordinal: ordinal, name: fmt.Sprintf("%s-%d", set.Name, ordinal), ip: n.lastIP,
		root: n.path("roots", n.lastIP.String()), security: spec.SecurityContext, container: spec.Containers[0],
	}
	must(t, n.configure("link add name %s master pods up type veth peer name eth0 netns %d", p.ip, p.thread))
	must(t, p.configure("address add %s/24 dev eth0\nlink set eth0 up", p.ip))
	p.mountVolumes(spec.Volumes)

	fields := map[string]string{"metadata.name": p.name, "metadata.namespace": namespaceName}
	p.env = slices.Clone(imageEnv)
	var references []string
	for _, v := range p.container.Env {
		if v.ValueFrom != nil {
			v.Value = fields[v.ValueFrom.FieldRef.FieldPath]
		}
		p.env, references = append(p.env, v.Name+"="+v.Value), append(references, "$("+v.Name+")", v.Value)
	}
	for _, arg := range p.container.Args {
		p.args = append(p.args, strings.NewReplacer(references...).Replace(arg))
	}
	t.Cleanup(func() {
		if p.process != nil {
			p.process.Process.Kill()
			<-p.exited
		}
		if t.Failed() {
			t.Logf("log of %s at %s:\n%s", p.name, p.ip, p.log())
		}
	})
	return p
}

// mountVolumes builds the container's file system, which has only the binary and the volumes.
func (p *pod) mountVolumes(volumes []corev1.Volume) {
	t := p.node.t
	in := func(path string) string { return filepath.Join(p.root, path) }
	must(t, os.MkdirAll(in("usr/bin"), 0o755), os.Mkdir(in("etc"), 0o755), os.Link(binary, in("usr/bin/distlock")),
		os.Link(p.node.path("resolv.conf"), in("etc/resolv.conf")), os.WriteFile(in("etc/hosts"), []byte("127.0.0.1 localhost\n"), 0o644))
	for _, m := range p.container.VolumeMounts {
		must(t, os.MkdirAll(in(m.MountPath), 0o755))
	}
	must(t, p.bind(p.root, p.root, *p.container.SecurityContext.ReadOnlyRootFilesystem))
	for _, m := range p.container.VolumeMounts {
		if i := slices.IndexFunc(volumes, func(v corev1.Volume) bool { return v.Name == m.Name }); i >= 0 {
			must(t, p.bind(p.projectSecret(volumes[i].Secret), in(m.MountPath), true))
		} else {
			must(t, p.bind(p.attachClaim(m.Name), in(m.MountPath), m.ReadOnly))
		}
	}
}

// projectSecret lays out a Secret as the kubelet does: root and fsGroup own the files, which are
// behind two symbolic links in a world-writable directory.
func (p *pod) projectSecret(secret *corev1.SecretVolumeSource) string {
	t, source, dir := p.node.t, p.node.path("secrets", secret.SecretName), p.root+"-"+secret.SecretName
	files, err := os.ReadDir(source)
	must(t, err, os.MkdirAll(filepath.Join(dir, "..1"), 0o755), os.Symlink("..1", filepath.Join(dir, "..data")), os.Chmod(dir, fs.ModeSticky|0o777))
	for _, f := range files {
		data, err := os.ReadFile(filepath.Join(source, f.Name()))
		file := filepath.Join(dir, "..1", f.Name())
		must(t, err, os.WriteFile(file, data, 0), os.Chmod(file, fs.FileMode(*secret.DefaultMode)|0o440), os.Chown(file, 0, int(*p.security.FSGroup)),
			os.Symlink("..data/"+f.Name(), filepath.Join(dir, f.Name())))
	}
	return dir
}

// attachClaim returns the pod's volume, formatting it on first use. Like a driver that ignores
// fsGroupChangePolicy, it makes every file writable by fsGroup each time.
func (p *pod) attachClaim(template string) string {
	if template != p.node.manifests.set.Spec.VolumeClaimTemplates[0].Name {
		p.node.t.Fatalf("there is no volume %s", template)
	}
	dir := p.node.path("claims", template+"-"+p.name)
	must(p.node.t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700), filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		mode := info.Mode() | 0o660
		if info.IsDir() {
			mode |= fs.ModeSetgid | 0o110
		}
		if err := os.Chown(path, -1, int(*p.security.FSGroup)); err != nil {
			return err
		}
		return os.Chmod(path, mode)
	}))
	return dir
}

// command returns a command that runs in the container. The image's PATH has one directory.
func (p *pod) command(args ...string) *exec.Cmd {
	user := &syscall.Credential{Uid: uint32(*p.security.RunAsUser), Gid: uint32(*p.security.RunAsGroup), Groups: []uint32{uint32(*p.security.FSGroup)}}
	return &exec.Cmd{
		Path: "/usr/bin/" + args[0], Args: args, Env: p.env, Dir: "/",
		SysProcAttr: &syscall.SysProcAttr{Chroot: p.root, Credential: user, Pdeathsig: syscall.SIGKILL},
	}
}

// start starts the container, or restarts it after it has exited.
func (p *pod) start() {
	log, err := os.Create(p.root + ".log")
	must(p.node.t, err)
	defer log.Close()
	process, exited := p.command(append([]string{"distlock"}, p.args...)...), make(chan struct{})
	process.Stdout, process.Stderr = log, log
	must(p.node.t, p.do(process.Start))
	p.process, p.exited = process, exited
	go func() { process.Wait(); close(exited) }()
}

func (p *pod) log() string {
	text, _ := os.ReadFile(p.root + ".log")
	return string(text)
}

// address returns IP:PORT for a named container port.
func (p *pod) address(port string) string {
	i := slices.IndexFunc(p.container.Ports, func(c corev1.ContainerPort) bool { return c.Name == port })
	return fmt.Sprintf("%s:%d", p.ip, p.container.Ports[i].ContainerPort)
}

// passes runs a probe once. Like the kubelet, it does not verify the server's certificate.
func (p *pod) passes(probe *corev1.Probe) bool {
	get := probe.HTTPGet
	client := http.Client{Transport: &http.Transport{DialContext: p.dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	response, err := client.Get(strings.ToLower(string(get.Scheme)) + "://" + p.address(get.Port.StrVal) + get.Path)
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (p *pod) live() bool {
	return p.passes(p.container.StartupProbe) && p.passes(p.container.LivenessProbe)
}
func (p *pod) ready() bool { return p.passes(p.container.ReadinessProbe) }

// await waits for a condition, and fails the test if the container exits first.
func (p *pod) await(condition func(*pod) bool) {
	p.node.t.Helper()
	poll(func() bool {
		select {
		case <-p.exited:
			p.node.t.Fatalf("%s exited: %v", p.name, p.process.ProcessState)
		default:
		}
		return condition(p)
	})
}

// awaitRejection waits until the container exits, and checks the reason.
func (p *pod) awaitRejection(reason string) {
	p.node.t.Helper()
	<-p.exited
	if p.process.ProcessState.Success() || !strings.Contains(p.log(), reason) {
		p.node.t.Fatalf("%s exited with %v, want a failure with %q", p.name, p.process.ProcessState, reason)
	}
}

// preStop runs the hook. Kubernetes does not expand variables in it.
func (p *pod) preStop() (string, error) {
	return p.run(p.command(p.container.Lifecycle.PreStop.Exec.Command...))
}

// delete sends a signal to the container and removes the pod once it has exited. Packets to its
// address are then lost.
func (p *pod) delete(signal syscall.Signal) {
	n := p.node
	running := p.process.Process.Signal(signal) == nil
	<-p.exited
	if running && signal == syscall.SIGTERM && !p.process.ProcessState.Success() {
		n.t.Fatalf("%s did not stop cleanly: %v", p.name, p.process.ProcessState)
	}
	n.mu.Lock()
	delete(n.pods, p.ordinal)
	n.mu.Unlock()
	must(n.t, n.configure("link set %s nomaster", p.ip))
}

// loseVolume kills a pod and deletes its claim.
func (p *pod) loseVolume() {
	p.delete(syscall.SIGKILL)
	claim := p.node.manifests.set.Spec.VolumeClaimTemplates[0].Name + "-" + p.name
	must(p.node.t, os.RemoveAll(p.node.path("claims", claim)))
}
