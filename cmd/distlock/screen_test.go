//go:build full && linux

package main

import (
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/ptytest"
)

// session is a command that runs on a terminal, with what the terminal shows.
type session struct {
	cmd      *exec.Cmd
	keyboard *os.File
	raw      strings.Builder
}

var screenToken = regexp.MustCompile(`\x1b\[[0-9;?]*[a-zA-Z]|[^\x1b]`)

// screen emulates a terminal of unlimited size, on which a line that would wrap is too long.
func (s *session) screen() string {
	lines, row, col := [][]rune{nil}, 0, 0
	for _, token := range screenToken.FindAllString(s.raw.String(), -1) {
		switch token {
		case "\r":
			col = 0
		case "\n":
			row++
			if row == len(lines) {
				lines = append(lines, nil)
			}
		case "\x1b[H":
			row, col = 0, 0
		case "\x1b[J":
			lines = lines[:row+1]
			fallthrough
		case "\x1b[K":
			lines[row] = lines[row][:min(col, len(lines[row]))]
		default:
			if token[0] != '\x1b' {
				line := lines[row]
				lines[row] = append(append(line[:col:col], []rune(token)...), line[min(col+1, len(line)):]...)
				col++
			}
		}
	}
	var text []string
	for _, line := range lines {
		text = append(text, string(line))
	}
	return strings.Join(text, "\n")
}

// read reads more output. It returns false once the terminal is closed.
func (s *session) read() bool {
	buffer := make([]byte, 4096)
	n, err := s.keyboard.Read(buffer)
	s.raw.Write(buffer[:n])
	return err == nil
}

func startSession(ts *testscript.TestScript, args []string) *session {
	keyboard, tty, err := ptytest.Open(80)
	ts.Check(err)
	defer tty.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = ts.Getenv("WORK"), tty, tty, tty
	for _, name := range []string{"DISTLOCK_ENDPOINTS", "PATH", "HOME", "GORACE", "NO_COLOR", "TERM"} {
		if value := ts.Getenv(name); value != "" {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	ts.Check(cmd.Start())
	ts.Defer(func() { keyboard.Close() }) // hangs up
	return &session{cmd: cmd, keyboard: keyboard}
}

var sessions sync.Map // the latest *session of each script

// sessionCommand runs a command on a terminal of 80 columns, step by step:
//
//	session start CMD...
//	session await REGEXP   wait until the screen matches, and copy it to stdout
//	session resize COLUMNS
//	session interrupt      type Ctrl-C
//	session exit STATE     wait for the exit; the screen is in stdout, and the raw output in stderr
func sessionCommand(ts *testscript.TestScript, _ bool, args []string) {
	stored, _ := sessions.Load(ts)
	current, _ := stored.(*session)
	switch args[0] {
	case "start":
		sessions.Store(ts, startSession(ts, args[1:]))
	case "await":
		want := regexp.MustCompile("(?m)" + args[1])
		for !want.MatchString(current.screen()) {
			if !current.read() {
				ts.Fatalf("the command exited with this screen:\n%s", current.screen())
			}
		}
		io.WriteString(ts.Stdout(), current.screen())
	case "resize":
		columns, err := strconv.Atoi(args[1])
		ts.Check(err)
		conn, err := current.keyboard.SyscallConn()
		ts.Check(err)
		ts.Check(conn.Control(func(fd uintptr) {
			ts.Check(unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: 6, Col: uint16(columns)}))
		}))
	case "interrupt":
		_, err := io.WriteString(current.keyboard, "\x03")
		ts.Check(err)
	case "exit":
		for current.read() {
		}
		current.cmd.Wait()
		io.WriteString(ts.Stdout(), current.screen())
		io.WriteString(ts.Stderr(), current.raw.String())
		if got := current.cmd.ProcessState.String(); got != args[1] {
			ts.Fatalf("the command ended with %q, want %q", got, args[1])
		}
	}
}

func init() {
	commands["session"] = sessionCommand
	// ownport points $PORT and the clients at a reserved port, for a server that the script starts.
	commands["ownport"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		port, release, err := porttest.Reserve()
		ts.Check(err)
		ts.Defer(release)
		ts.Setenv("PORT", port)
		ts.Setenv("DISTLOCK_ENDPOINTS", "127.0.0.1:"+port)
	}
}
