//go:build examples && linux

package web

import (
	"bytes"
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
)

// instance is one process of a service.
type instance struct {
	port   string
	cmd    *exec.Cmd
	exited chan struct{}
}

func reservePort(t *testing.T) string {
	port, release, err := porttest.Reserve()
	check(t, err)
	t.Cleanup(release)
	return port
}

func (d *driver) start(port string) *instance {
	dir, _, _ := strings.Cut(d.name, "/")
	var output bytes.Buffer
	cmd := exec.CommandContext(d.t.Context(), "sh", "-c", "exec "+d.command)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "../../../../../.tools/web/"+dir, &output, &output
	cmd.Env = append(append(cmd.Environ(), d.env...), "PORT="+port)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		d.t.Fatalf("%v; run make web-services, which builds the services", err)
	}
	in := &instance{port: port, cmd: cmd, exited: make(chan struct{})}
	go func() {
		cmd.Wait()
		close(in.exited)
	}()
	d.t.Cleanup(func() {
		<-in.exited
		if d.t.Failed() {
			d.t.Logf("output of process %d:\n%s", cmd.Process.Pid, &output)
		}
	})
	return in
}

// awaitReady waits until the instance listens, and makes it acquire its long hold.
func (d *driver) awaitReady(in *instance) {
	d.t.Helper()
	d.await("the instance to listen", func() bool { return in.isListening() || isClosed(in.exited) })
	d.expect(d.post(in, "/"+in.longLock()), http.StatusOK)
}

func (in *instance) longLock() string { return "long/" + strconv.Itoa(in.cmd.Process.Pid) }

// isOwner reports whether owner is this instance's default label, HOST:PID.
func (in *instance) isOwner(owner string) bool {
	return strings.HasSuffix(owner, ":"+strconv.Itoa(in.cmd.Process.Pid))
}

func (in *instance) address() string { return "127.0.0.1:" + in.port }

func (in *instance) isListening() bool {
	conn, err := net.Dial("tcp", in.address())
	if err == nil {
		conn.Close()
	}
	return err == nil
}
