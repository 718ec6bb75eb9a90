package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/auth"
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

// runner is one `distlock run`.
type runner struct {
	*remote
	names        []string
	argv         []string
	opts         []client.AcquireOption
	shared       bool
	limit        uint32
	replaces     bool
	nonblock     bool
	within       time.Duration // for the acquisition; 0 for no bound
	holdAtLeast  time.Duration
	conflictCode int
	warn, recall syscall.Signal

	signals <-chan os.Signal
	process atomic.Pointer[supervise.Process] // nil until the command runs
	refused atomic.Pointer[client.Error]      // why the server last refused to know this client
	settled bool                              // the lock has been given back, as far as that was possible, or is left to expire
}

// run is ended by ctx until the lock is acquired: a signal may have come before
// they were taken over.
func (r *runner) run(ctx context.Context) error {
	path, err := lookUp(r.argv[0])
	if err != nil {
		return err
	}
	s, err := supervise.New()
	if err != nil {
		return fmt.Errorf("distlock run: %w", err)
	}
	defer s.Close()
	lastWords = time.Second
	r.signals = s.Signals()
	c, err := r.dial(client.WithOnWarning(r.warned))
	if err != nil {
		return err
	}
	defer func() {
		if !r.settled { // closing would give the lock back
			c.Close()
		}
	}()
	lock, err := r.acquire(ctx, c)
	if err != nil {
		return err
	}
	granted := time.Now()
	process, err := s.Start(supervise.Command{Path: path, Args: r.argv, Env: environment(lock), TTL: lock.TTL(), Left: lock.Remaining})
	if err != nil {
		return r.notStarted(lock, err)
	}
	r.process.Store(process)
	process.Renewed() // there may have been a renewal meanwhile
	result, err := r.attend(lock, process)
	if err != nil {
		return r.notStarted(lock, err)
	}
	err = r.end(lock, result, granted)
	if recall, _ := lock.Recall(); r.replaces && recall.ToLeaseID != 0 {
		// A supervisor must not start it again: it would replace its successor.
		return &exitError{code: exitReplaced, err: err}
	}
	return err
}

// attend does what signals and the lock's loss ask for until the command has ended.
func (r *runner) attend(lock *client.Lock, process *supervise.Process) (supervise.Result, error) {
	lost, recalled := lock.Done(), lock.Recalled()
	for {
		select {
		case sig := <-r.signals:
			process.Forward(sig)
		case <-lost:
			// Whoever broke it may have granted it already: no grace.
			process.Kill()
			lost = nil
		case <-recalled:
			recall, _ := lock.Recall()
			say("%s asked for by %s: its command has %s to end", locksAre(lock), recalledBy(recall), short(recall.Remaining))
			process.Signal(r.recall)
			recalled = nil
		case e := <-process.Events():
			switch {
			case e.Stopped != 0:
				say("suspended; %s lost in %s unless this goes on", locksAre(lock), short(lock.Remaining()))
				messages.settle(100 * time.Millisecond) // before the shell's prompt, if that is possible
				process.Suspend(e.Stopped)
			case e.Slow != "":
				say("waits for %s to die, which has been killed", e.Slow)
			}
		case <-process.Done():
			return process.Wait()
		}
	}
}

// end gives the lock back, if that is right, and says how the command ended.
func (r *runner) end(lock *client.Lock, result supervise.Result, granted time.Time) error {
	if len(result.Left) > 0 {
		r.settled = true
		return &exitError{code: exitLost, err: fmt.Errorf("not permitted to kill %s: %s not released, and expires in %s",
			strings.Join(result.Left, ", "), locksAre(lock), expiresIn(lock))}
	}
	cause := lock.Err()
	recall, recalled := lock.Recall()
	if cause != nil || result.Killed {
		// Something that it did may still be under way: so the lock is not given back,
		// but ends as lost, and its lock-delay applies.
		r.settled = true
		if cause == nil {
			cause = lostBecause(lock)
		}
		return r.stopped(cause)
	}
	endangered := result.Asked && !recalled // otherwise it was asked before, and has ended in time
	if !endangered && !r.hold(lock, granted) {
		return r.exit(result)
	}
	within := 3 * time.Second
	switch {
	case endangered: // most likely no server answers, and the lock ends soon by itself
		within = 500 * time.Millisecond
	case recall.ToLeaseID != 0: // they would wait for the whole TTL, and others might come first
		within = r.timeout
	}
	err := r.release(lock, within)
	var lost *client.LostError
	switch {
	case endangered && (errors.As(err, &lost) || errors.Is(err, client.ErrNotHeld)):
		return r.stopped(err)
	case endangered:
		return r.stopped(lostBecause(lock))
	case err != nil:
		say("the command ended, and the lock was not released: %s", line(err))
	}
	return r.exit(result)
}

// stopped is the end of a command that ended because its lock did.
func (r *runner) stopped(cause error) error {
	var lost *client.LostError
	if refused := r.refused.Load(); refused != nil && errors.As(cause, &lost) && lost.Cause == client.CauseUnreachable {
		why, renew := refused.Message, "renew the certificate"
		if r.access.tokenFile != "" {
			renew = "write a new token to " + r.access.tokenFile
		}
		if refused.Reason == auth.TokenUnknown { // though the server knew it when it granted the lock
			why = "its token was revoked"
		}
		cause = fmt.Errorf("lock %q lost: %s: %s, and run this again", r.names[0], why, renew)
	}
	return &exitError{code: exitLost, err: fmt.Errorf("%w; the command was stopped", cause)}
}

// lostBecause says why a lock is about to be lost.
func lostBecause(lock *client.Lock) *client.LostError {
	lost := &client.LostError{Cause: client.CauseUnreachable, Names: lock.Names(), LeaseID: lock.LeaseID(), Token: lock.Token()}
	if r, ok := lock.Recall(); ok {
		lost.Cause, lost.By, lost.ByPrincipal, lost.Reason = client.CauseRecalled, r.By, r.ByPrincipal, r.Reason
	}
	return lost
}

func (r *runner) exit(result supervise.Result) error {
	switch {
	case result.GuardDied:
		return &exitError{code: exitLost, err: errors.New("the command's guard was killed, and the command for that")}
	case result.Code != 0:
		return &exitError{code: result.Code, signal: result.Signal}
	}
	return nil
}

// attended reports whether standard error is a terminal. Elsewhere a run that is right has
// nothing to say: cron would send a mail.
func attended() bool { return terminalWidth(os.Stderr) > 0 }

// hold waits until the lock has been held for as long as it should; false when a
// signal ended that, and the lock is left to expire.
func (r *runner) hold(lock *client.Lock, granted time.Time) bool {
	left := time.Until(granted.Add(r.holdAtLeast))
	if left <= 0 {
		return true
	}
	if attended() {
		say("the command ended; %s held for %s more", locksAre(lock), short(left))
	}
	timer := time.NewTimer(left)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			return true
		case <-lock.Done():
			say("%s", line(lock.Err()))
			return false
		case <-lock.Recalled():
			return true
		case sig := <-r.signals:
			if harmless(sig) {
				continue
			}
			r.settled = true
			say("%s not released, and expires in %s", locksAre(lock), expiresIn(lock))
			return false
		}
	}
}

// expiresIn is when the server frees a lock that nobody renews, a sixth of the TTL after
// its client has stopped relying on it.
func expiresIn(lock *client.Lock) string { return short(lock.Remaining() + lock.TTL()/6) }

// harmless are signals that end nothing.
func harmless(sig os.Signal) bool { return sig == windowChanged || sig == continued }

// acquire waits for the lock, and says what it waits for. A signal ends the wait.
func (r *runner) acquire(interrupted context.Context, c *client.Client) (*client.Lock, error) {
	ctx, cancel := context.WithCancel(interrupted)
	defer cancel()
	var background sync.WaitGroup
	var signaled error
	background.Go(func() {
		signaled = r.awaitSignal(ctx)
		cancel()
	})
	asking := ctx
	if r.within > 0 {
		var stop context.CancelFunc
		asking, stop = context.WithTimeout(ctx, r.within)
		defer stop()
	}
	if !r.nonblock {
		background.Go(func() { r.sayWaiting(asking, c) })
	}
	var lock *client.Lock
	err := r.insideItself(asking, c)
	if err == nil {
		lock, err = c.AcquireAll(asking, r.names, append(r.opts, client.OnRenew(r.renewed))...)
	}
	cancel()
	background.Wait()
	if cause := cmp.Or(signaled, interrupted.Err()); cause != nil {
		if err == nil { // granted in the race
			r.release(lock, 3*time.Second)
		}
		return nil, cause
	}
	if err = notAcquired(err); exitCode(err) == exitNotAcquired {
		if r.conflictCode == 0 && !attended() {
			err = nil
		}
		return nil, &exitError{code: r.conflictCode, err: err}
	}
	return lock, err
}

// awaitSignal returns the exit for the first signal that ends a run, or nil when ctx ends.
func (r *runner) awaitSignal(ctx context.Context) error {
	for {
		select {
		case sig := <-r.signals:
			if !harmless(sig) {
				return endedBy(sig.(syscall.Signal), context.Canceled)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// renewed and warned are called by the client, from goroutines of its own.
func (r *runner) renewed(time.Time) {
	if process := r.process.Load(); process != nil {
		process.Renewed()
	}
}

func (r *runner) warned(w client.Warning) {
	if w.LeaseID == 0 {
		if other, ok := errors.AsType[*client.ClusterError](w.Err); ok {
			say("%s", other)
		} else {
			sayNoServer(w)
		}
		return
	}
	if refused, ok := errors.AsType[*client.Error](w.Err); ok && errors.Is(refused, client.ErrUnauthenticated) {
		r.refused.Store(refused)
	}
	if process := r.process.Load(); process != nil {
		say("no renewal for half the TTL; the command ends if this lasts")
		if r.warn != 0 {
			process.Signal(r.warn)
		}
	}
}

func (r *runner) release(lock *client.Lock, within time.Duration) error {
	r.settled = true
	ctx, cancel := context.WithTimeout(context.Background(), min(r.timeout, within))
	defer cancel()
	return lock.GiveBack(ctx)
}

// notStarted gives back the lock of a command that could not be started.
func (r *runner) notStarted(lock *client.Lock, err error) error {
	code := startExitCode(err)
	if releaseErr := r.release(lock, 3*time.Second); releaseErr != nil {
		err = fmt.Errorf("%w; and the lock was not released: %w", err, releaseErr)
	}
	return &exitError{code: code, err: err}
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

// heldVariable has the locks that a command runs under, those of all runs around
// it: a line for each, with its lease, its token and its quoted name.
const heldVariable = "DISTLOCK_HELD"

// insideItself refuses what could never end: a run that waits, inside another
// run's command, for a lock that the other holds until its command has ended.
func (r *runner) insideItself(ctx context.Context, c *client.Client) error {
	for held := range strings.Lines(os.Getenv(heldVariable)) {
		var lease, token uint64
		var name string
		if n, _ := fmt.Sscanf(held, "%d %d %q", &lease, &token, &name); n != 3 || !slices.Contains(r.names, name) {
			continue
		}
		k, err := c.Get(ctx, name)
		if err != nil {
			return nil // acquiring says so
		}
		if k.HolderCount > len(k.Holders) && !r.shared { // so many share it: this one may not be listed
			if check, err := c.CheckToken(ctx, name, fence.Token(token)); err == nil && check.Live {
				k.Holders = append(k.Holders, client.Holder{LeaseID: lease, Token: fence.Token(token), Shared: true})
			}
		}
		for _, h := range k.Holders { // of another cluster's lock with this name the numbers are others
			if h.LeaseID == lease && uint64(h.Token) == token && !(h.Shared && r.shared) {
				return fmt.Errorf("this would wait for itself: lock %q is held by a 'distlock run' that this command runs in, with token %s", name, h.Token)
			}
		}
	}
	return nil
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

// locksAre is the subject of a sentence about a lock.
func locksAre(lock *client.Lock) string {
	if names := lock.Names(); len(names) > 1 {
		return fmt.Sprintf("the locks %s are", namesOf(names))
	}
	return fmt.Sprintf("lock %q is", lock.Name())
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
