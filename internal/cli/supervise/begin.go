//go:build linux || darwin

package supervise

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// beginMain runs in the command's process and execs the command. The arguments are the descriptor
// to wait on, the descriptor to the supervisor, the process group, the program's path and its
// arguments. It restores the default signal actions before it joins the group, and execs only
// after the supervisor has acknowledged the join.
func beginMain(args []string) int {
	if len(args) < 5 {
		return 2
	}
	var in, out, group int
	if n, _ := fmt.Sscan(strings.Join(args[:3], " "), &in, &out, &group); n != 3 {
		return 2
	}
	syscall.CloseOnExec(in)
	syscall.CloseOnExec(out)
	for _, sig := range catchable() {
		setDefault(sig.(syscall.Signal))
	}
	if err := syscall.Setpgid(0, group); err != nil {
		unix.Write(out, fmt.Appendf(nil, "error %d\n", errno(err)))
		return 1
	}
	unix.Write(out, fmt.Appendf(nil, "born %d\n", os.Getpid()))
	if n, err := pipe(in).Read(make([]byte, 1)); err != nil || n == 0 {
		return 1
	}
	path, argv := args[3], args[4:]
	err := syscall.Exec(path, argv, os.Environ())
	if err == syscall.ENOEXEC && !isBinary(path) { // like execvp(3), run a script without a #! line in the shell
		err = syscall.Exec("/bin/sh", append([]string{"/bin/sh", path}, argv[1:]...), os.Environ())
	}
	unix.Write(out, fmt.Appendf(nil, "error %d\n", errno(err)))
	return 1
}

// isBinary reports whether a file has a NUL byte in its first line, so that it cannot be a script.
func isBinary(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	head := make([]byte, 256)
	n, _ := file.Read(head)
	line, _, _ := strings.Cut(string(head[:n]), "\n")
	return strings.Contains(line, "\x00")
}

func errno(err error) int {
	n := syscall.EIO
	errors.As(err, &n)
	return int(n)
}
