package servers

import "syscall"

// attr makes a server exit when the test process does, for any reason.
func attr(as *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: as, Pdeathsig: syscall.SIGTERM, Setpgid: true}
}
