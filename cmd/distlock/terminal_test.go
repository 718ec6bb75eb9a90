//go:build full && linux

package main

import (
	"io"
	"os/exec"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/distlock/distlock/internal/test/kit/ptytest"
)

// onTerminal runs a command on an 80-column terminal, types keys, and returns the output.
func onTerminal(cmd *exec.Cmd, keys string) (shown string, err error) {
	keyboard, screen, err := ptytest.Open(80)
	if err != nil {
		return "", err
	}
	defer keyboard.Close()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = screen, screen, screen
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if _, err := io.WriteString(keyboard, keys); err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	screen.Close()
	text, _ := io.ReadAll(keyboard) // until the terminal is closed
	return strings.ReplaceAll(string(text), "\r\n", "\n"), cmd.Wait()
}

func init() {
	// terminal KEYS CMD... runs CMD on a terminal and types KEYS.
	commands["terminal"] = func(ts *testscript.TestScript, neg bool, args []string) {
		cmd := exec.Command(args[1], args[2:]...)
		cmd.Dir, cmd.Env = ts.Getenv("WORK"), append(cmd.Environ(), "DISTLOCK_ENDPOINTS="+ts.Getenv("DISTLOCK_ENDPOINTS"), "PATH="+ts.Getenv("PATH"))
		shown, err := onTerminal(cmd, strings.ReplaceAll(args[0], "\\n", "\n"))
		io.WriteString(ts.Stdout(), shown)
		if (err != nil) != neg {
			ts.Fatalf("%v: %s", err, shown)
		}
	}
}
