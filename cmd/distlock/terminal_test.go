//go:build full && linux

package main

import (
	"errors"
	"io"
	"os/exec"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/distlock/distlock/internal/test/kit/ptytest"
)

// onTerminal runs a command on an 80-column terminal, types keys, and returns the output.
// If atPrompt is not nil, it runs between the first prompt and the keys.
func onTerminal(cmd *exec.Cmd, keys string, atPrompt *exec.Cmd) (shown string, err error) {
	keyboard, screen, err := ptytest.Open(80)
	if err != nil {
		return "", err
	}
	defer keyboard.Close()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = screen, screen, screen
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if atPrompt == nil {
		io.WriteString(keyboard, keys)
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	screen.Close()
	var text strings.Builder
	for atPrompt != nil && err == nil {
		if _, err = io.CopyN(&text, keyboard, 1); strings.HasSuffix(text.String(), "[y/N] ") {
			err, atPrompt = atPrompt.Run(), nil
			io.WriteString(keyboard, keys)
		}
	}
	io.Copy(&text, keyboard) // until the terminal is closed
	return strings.ReplaceAll(text.String(), "\r\n", "\n"), errors.Join(err, cmd.Wait())
}

func init() {
	// terminal [-at-prompt SCRIPT] KEYS CMD... runs CMD on a terminal and types KEYS.
	commands["terminal"] = func(ts *testscript.TestScript, neg bool, args []string) {
		command := func(words ...string) *exec.Cmd {
			cmd := exec.Command(words[0], words[1:]...)
			cmd.Dir, cmd.Env = ts.Getenv("WORK"), append(cmd.Environ(), "DISTLOCK_ENDPOINTS="+ts.Getenv("DISTLOCK_ENDPOINTS"), "PATH="+ts.Getenv("PATH"))
			return cmd
		}
		var atPrompt *exec.Cmd
		if args[0] == "-at-prompt" {
			atPrompt, args = command("sh", "-c", args[1]), args[2:]
		}
		shown, err := onTerminal(command(args[1:]...), strings.ReplaceAll(args[0], "\\n", "\n"), atPrompt)
		io.WriteString(ts.Stdout(), shown)
		if (err != nil) != neg {
			ts.Fatalf("%v: %s", err, shown)
		}
	}
}
