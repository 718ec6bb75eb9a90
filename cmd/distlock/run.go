package main

import (
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
)

// runOptions is the command line of `distlock run`.
type runOptions struct {
	remote
	request              acquireFlags
	nonblock             bool
	conflictCode         int
	holdAtLeast          time.Duration
	replace              time.Duration // 0 without --replace
	warnName, recallName string

	// Set by parse.
	names, argv  []string
	opts         []client.AcquireOption
	within       time.Duration // for the acquisition; 0 for no limit
	warn, recall syscall.Signal
}

func runCommand() *cobra.Command {
	o := &runOptions{}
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
		Args: func(cmd *cobra.Command, args []string) (err error) {
			o.names, o.argv, err = splitRun(cmd, args)
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			catchSIGPIPE()
			if err := o.parse(cmd); err != nil {
				return err
			}
			return o.run(cmd.Context())
		},
	}
	o.request.add(cmd.Flags(), client.DefaultTTL)
	flags := cmd.Flags()
	flags.Lookup("wait").Usage = "time to wait for the lock (default: without end)"
	flags.BoolVarP(&o.nonblock, "nonblock", "n", false, "do not wait for the lock")
	flags.IntVarP(&o.conflictCode, "conflict-exit-code", "E", exitNotAcquired, "exit code when it is not acquired")
	durationVar(flags, &o.holdAtLeast, "hold-at-least", "", 0, "keep the lock so long, though the command ends earlier: who comes later does not run again")
	flags.StringVar(&o.warnName, "warn-signal", "", "sent to the command when half the TTL has passed without a renewal, as in USR1")
	flags.StringVar(&o.recallName, "recall-signal", "TERM", "sent to the command when somebody asks for the lock")
	durationVar(flags, &o.replace, "replace", "", 0, "ask who holds the lock to hand it over: their command ends within this time, then this one begins")
	flags.Lookup("replace").NoOptDefVal = "30s"
	return o.add(cmd)
}

// parse checks the flags and derives the remaining fields.
func (o *runOptions) parse(cmd *cobra.Command) (err error) {
	flags := cmd.Flags()
	if o.nonblock && flags.Changed("wait") {
		return usage("--nonblock does not wait: leave --wait out")
	}
	if flags.Changed("replace") {
		if err := o.checkReplace(cmd); err != nil {
			return err
		}
	}
	if o.opts, err = o.request.options(cmd); err != nil {
		return err
	}
	if o.replace > 0 {
		o.opts = append(o.opts, client.Replace(client.RecallRequest{Within: o.replace, Reason: "to be replaced by another run", By: o.request.owner}))
	}
	if o.nonblock || flags.Changed("wait") {
		o.opts = append(o.opts, client.Wait(o.request.wait))
		o.within = o.request.within(flags, o.timeout)
	}
	if o.warn, err = signalNamed("warn-signal", o.warnName); err != nil {
		return err
	}
	switch o.recall, err = signalNamed("recall-signal", o.recallName); {
	case err != nil:
		return err
	case o.holdAtLeast < 0:
		return usage("--hold-at-least must not be negative, and is %v", o.holdAtLeast)
	case o.conflictCode < 0 || o.conflictCode > 255:
		return usage("--conflict-exit-code must be from 0 to 255, and is %d", o.conflictCode)
	}
	return nil
}

func (o *runOptions) checkReplace(cmd *cobra.Command) error {
	words := commandLine(cmd)
	words = words[:max(len(words)-len(o.argv), 0)]
	switch next := slices.Index(words, "--replace") + 1; {
	case next > 0 && next < len(words) && new(durationFlag).Set(words[next]) == nil: // pflag has taken it for a lock name
		return usage("the time of --replace follows a '=': --replace=%s; write a lock of that name before --replace", words[next])
	case o.nonblock:
		return usage("--replace waits until the other has ended: leave --nonblock out")
	case o.request.isShared():
		return usage("--replace takes the lock from all who hold it: leave --shared and --limit out")
	case o.replace <= 0:
		return usage("--replace must be above 0, and is %v", o.replace)
	case cmd.Flags().Changed("wait") && o.request.wait <= o.replace: // the other command would end for nothing
		return usage("--wait must be longer than the other's command has to end (--replace), which is %v", o.replace)
	}
	return nil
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
