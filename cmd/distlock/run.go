package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/supervise"
)

// Exit codes of a command that cannot be run, as a shell has them.
const (
	exitCannotRun = 126
	exitNoCommand = 127
)

func runCommand() *cobra.Command {
	r, f := &remote{}, &acquireFlags{}
	n := &runner{remote: r}
	var warnSignal, recallSignal string
	var replace time.Duration
	cmd := &cobra.Command{
		Use: "run NAME... -- CMD ARGS...", Short: "Run a command while holding a lock",
		Long: `Run a command while holding a lock, which is waited for and kept alive.

The command runs without a shell, on the terminal if there is one. When the
lock cannot be renewed, it and all that it has started get SIGTERM, and SIGKILL
before the lock can be granted to another. When it ends, what it has started is
killed, in whatever group or session it is, and only then is the lock released.
Signals that are sent to distlock alone are passed on to it. When somebody asks
for the lock, it gets SIGTERM, and has the time that they give.

It finds set:
  DISTLOCK_NAME           the lock's name; DISTLOCK_NAMES all, one a line
  DISTLOCK_TOKEN          the fencing token
  DISTLOCK_FLOOR          the lock's floor; DISTLOCK_FLOORS all, in that order
  DISTLOCK_LEASE_ID       the lease
  DISTLOCK_DEADLINE       until when to rely on the lock, were it not renewed
  DISTLOCK_DEADLINE_FILE  a file that has the present deadline

Exit codes: the command's own; 75 not acquired in time, or the code given with
-E; 76 lock lost, or something could not be killed; 77 replaced by another run,
if this one has --replace too; 126 and 127 the command cannot be run, or is not
there.`,
		Example: `  distlock run nightly -- ./backup.sh
  distlock run nightly --ttl 10s --wait 1h -- ./backup.sh --full
  distlock run nightly -n --hold-at-least 1m -- ./backup.sh   # cron, many hosts
  distlock run api --replace -- ./serve    # take over from the one that runs`,
		Args: func(cmd *cobra.Command, args []string) error {
			_, _, err := splitRun(cmd, args)
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if n.names, n.argv, err = splitRun(cmd, args); err != nil {
				return err
			}
			outliveReaders()
			if n.nonblock {
				if cmd.Flags().Changed("wait") {
					return usage("--nonblock does not wait: leave --wait out")
				}
				f.wait = 0
			}
			if cmd.Flags().Changed("replace") {
				words := commandLine(cmd)
				words = words[:max(len(words)-len(n.argv), 0)]
				at := slices.Index(words, "--replace") + 1
				switch {
				case at > 0 && at < len(words) && new(durationFlag).Set(words[at]) == nil: // a lock's name, by the rules of flags
					return usage("the time of --replace follows a '=': --replace=%s; write a lock of that name before --replace", words[at])
				case n.nonblock:
					return usage("--replace waits until the other has ended: leave --nonblock out")
				case f.shared || f.limit > 0:
					return usage("--replace takes the lock from all who hold it: leave --shared and --limit out")
				case replace <= 0:
					return usage("--replace must be above 0, and is %v", replace)
				case cmd.Flags().Changed("wait") && f.wait <= replace: // the other would end for nothing
					return usage("--wait must be longer than the other's command has to end (--replace), which is %v", replace)
				}
			}
			opts, err := f.options(cmd)
			if err != nil {
				return err
			}
			n.opts, n.shared, n.limit = opts, f.shared || f.limit > 0, f.limit
			if n.replaces = replace > 0; n.replaces {
				n.opts = append(n.opts, client.Replace(client.RecallRequest{Within: replace, Reason: "to be replaced by another run", By: f.owner}))
			}
			if n.nonblock || cmd.Flags().Changed("wait") {
				n.opts = append(n.opts, client.Wait(f.wait))
				n.within = f.within(cmd.Flags(), r.timeout)
			}
			if n.warn, err = signalNamed("warn-signal", warnSignal); err != nil {
				return err
			}
			if n.recall, err = signalNamed("recall-signal", recallSignal); err != nil {
				return err
			}
			switch {
			case n.holdAtLeast < 0:
				return usage("--hold-at-least must not be negative, and is %v", n.holdAtLeast)
			case n.conflictCode < 0 || n.conflictCode > 255:
				return usage("--conflict-exit-code must be from 0 to 255, and is %d", n.conflictCode)
			}
			return n.run(cmd.Context())
		},
	}
	f.add(cmd.Flags(), client.DefaultTTL)
	flags := cmd.Flags()
	flags.Lookup("wait").Usage = "time to wait for the lock (default: without end)"
	flags.BoolVarP(&n.nonblock, "nonblock", "n", false, "do not wait for the lock")
	flags.IntVarP(&n.conflictCode, "conflict-exit-code", "E", exitNotAcquired, "exit code when it is not acquired")
	durationVar(flags, &n.holdAtLeast, "hold-at-least", "", 0, "keep the lock so long, though the command ends earlier: who comes later does not run again")
	flags.StringVar(&warnSignal, "warn-signal", "", "sent to the command when half the TTL has passed without a renewal, as in USR1")
	flags.StringVar(&recallSignal, "recall-signal", "TERM", "sent to the command when somebody asks for the lock")
	durationVar(flags, &replace, "replace", "", 0, "ask who holds the lock to hand it over: their command ends within this time, then this one begins")
	flags.Lookup("replace").NoOptDefVal = "30s"
	return r.add(cmd)
}

// splitRun separates names and command at "--". A first "--" may stand before
// names that begin with a dash.
func splitRun(cmd *cobra.Command, args []string) (names, argv []string, err error) {
	dash, skip := cmd.ArgsLenAtDash(), 0
	if dash == 0 {
		if dash = slices.Index(args, "--"); dash > 0 {
			skip = 1
		} else {
			dash = 0
		}
	}
	switch {
	case dash < 0 || dash+skip == len(args):
		return nil, nil, usage("run needs a command after --, as in: distlock run NAME -- CMD ARGS")
	case dash == 0:
		return nil, nil, usage("run needs the NAME of a lock before --")
	case args[dash+skip] == "":
		return nil, nil, usage("the command after -- is empty: give it a value, as in: distlock run NAME -- CMD ARGS")
	}
	return args[:dash], args[dash+skip:], nil
}

// startExitCode returns a shell's exit code for a command that cannot be started.
func startExitCode(err error) int {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, exec.ErrNotFound) {
		return exitNoCommand
	}
	return exitCannotRun
}

// lookUp finds a program, before the lock is waited for.
func lookUp(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err == nil {
		return path, nil
	}
	for errors.Unwrap(err) != nil { // the wrappers repeat the name
		err = errors.Unwrap(err)
	}
	return "", &exitError{code: startExitCode(err), err: &supervise.StartError{Path: name, Err: err}}
}

// environment is what the command finds set.
func environment(lock *client.Lock) []string {
	var floors []string
	held := os.Getenv(heldVariable)
	for _, name := range lock.Names() {
		pass, _ := lock.PassFor(name)
		floors = append(floors, pass.Floor.String())
		held += fmt.Sprintf("%d %d %q\n", lock.LeaseID(), lock.Token(), name)
	}
	set := map[string]string{
		"DISTLOCK_NAME":     lock.Name(),
		"DISTLOCK_NAMES":    strings.Join(lock.Names(), "\n"),
		"DISTLOCK_TOKEN":    lock.Token().String(),
		"DISTLOCK_FLOOR":    lock.Pass().Floor.String(),
		"DISTLOCK_FLOORS":   strings.Join(floors, "\n"),
		"DISTLOCK_LEASE_ID": strconv.FormatUint(lock.LeaseID(), 10),
		"DISTLOCK_DEADLINE": lock.Deadline().Format(time.RFC3339Nano),
		heldVariable:        held,
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { // those of an outer run
		name, _, _ := strings.Cut(v, "=")
		return set[name] != "" || name == supervise.DeadlineFile
	})
	for name, value := range set {
		env = append(env, name+"="+value)
	}
	return env
}

// signalNamed reads USR1, SIGUSR1 or 10, the value of a flag.
func signalNamed(flag, name string) (syscall.Signal, error) {
	if name == "" {
		return 0, nil
	}
	if n, err := strconv.Atoi(name); err == nil && n > 0 && n < 65 {
		return syscall.Signal(n), nil
	}
	if sig, ok := signalByName("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG")); ok {
		return sig, nil
	}
	return 0, usage("--%s must be a signal's name or number, as in USR1, and is %q", flag, name)
}
