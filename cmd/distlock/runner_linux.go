package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/internal/supervise"
)

// runner is the state of one `distlock run`.
type runner struct {
	*runOptions
	signals <-chan os.Signal
	process atomic.Pointer[supervise.Process] // nil until the command runs
	refused atomic.Pointer[client.Error]      // why the server last refused to authenticate this client
	settled bool                              // the lock was released as far as possible, or is left to expire
}

// run acquires the lock, runs the command and releases the lock. ctx only ends the wait for the
// lock: it stands for a signal that came before the supervisor took the signals over.
func (o *runOptions) run(ctx context.Context) error {
	r := &runner{runOptions: o}
	path, err := lookUp(r.argv[0])
	if err != nil {
		return err
	}
	s, err := supervise.New()
	if err != nil {
		return fmt.Errorf("distlock run: %w", err)
	}
	defer s.Close()
	exitFlushTimeout = time.Second
	r.signals = s.Signals()
	c, err := r.dial(client.WithOnWarning(r.onWarning))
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
	result, err := r.superviseCommand(lock, process)
	if err != nil {
		return r.notStarted(lock, err)
	}
	err = r.end(lock, result, granted)
	if recall, _ := lock.Recall(); r.replace > 0 && recall.ToLeaseID != 0 {
		// A supervisor must not start it again: it would replace its successor.
		return &exitError{code: exitReplaced, err: err}
	}
	return err
}

// superviseCommand reacts to signals, recalls and the loss of the lock until the command has
// ended.
func (r *runner) superviseCommand(lock *client.Lock, process *supervise.Process) (supervise.Result, error) {
	lost, recalled := lock.Done(), lock.Recalled()
	for {
		select {
		case sig := <-r.signals:
			process.Forward(sig)
		case <-lost:
			// The lock may have another holder already, so there is no grace period.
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
				flushStderr(100 * time.Millisecond) // before the shell's prompt, if that is possible
				process.Suspend(e.Stopped)
			case e.Slow != "":
				say("waits for %s to die, which has been killed", e.Slow)
			}
		case <-process.Done():
			return process.Wait()
		}
	}
}

// end releases the lock if that is safe, and returns the error that run exits with.
func (r *runner) end(lock *client.Lock, result supervise.Result, granted time.Time) error {
	if len(result.Left) > 0 {
		r.settled = true
		return &exitError{code: exitLost, err: fmt.Errorf("not permitted to kill %s: %s not released, and expires in %s",
			strings.Join(result.Left, ", "), locksAre(lock), timeToExpiry(lock))}
	}
	cause := lock.Err()
	recall, recalled := lock.Recall()
	if cause != nil || result.Killed {
		// Something that it did may still be under way: so the lock is not given back,
		// but ends as lost, and its lock-delay applies.
		r.settled = true
		if cause == nil {
			cause = impendingLoss(lock)
		}
		return r.lostExit(cause)
	}
	endangered := result.Asked && !recalled // otherwise it was asked before, and has ended in time
	if !endangered && !r.holdRemaining(lock, granted) {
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
		return r.lostExit(err)
	case endangered:
		return r.lostExit(impendingLoss(lock))
	case err != nil:
		say("the command ended, and the lock was not released: %s", errorLine(err))
	}
	return r.exit(result)
}

// lostExit returns the exit for a command that was stopped because its lock was lost.
func (r *runner) lostExit(cause error) error {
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

// impendingLoss says why a lock is about to be lost.
func impendingLoss(lock *client.Lock) *client.LostError {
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

// isInteractive reports whether standard error is a terminal. Otherwise a successful run prints
// nothing, because cron would mail it.
func isInteractive() bool { return terminalWidth(os.Stderr) > 0 }

// holdRemaining waits out --hold-at-least. It returns false if the lock was lost, or a signal
// ended the wait and the lock is left to expire.
func (r *runner) holdRemaining(lock *client.Lock, granted time.Time) bool {
	left := time.Until(granted.Add(r.holdAtLeast))
	if left <= 0 {
		return true
	}
	if isInteractive() {
		say("the command ended; %s held for %s more", locksAre(lock), short(left))
	}
	timer := time.NewTimer(left)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			return true
		case <-lock.Done():
			say("%s", errorLine(lock.Err()))
			return false
		case <-lock.Recalled():
			return true
		case sig := <-r.signals:
			if ignorable(sig) {
				continue
			}
			r.settled = true
			say("%s not released, and expires in %s", locksAre(lock), timeToExpiry(lock))
			return false
		}
	}
}

// timeToExpiry is when the server frees a lock that nobody renews, a sixth of the TTL after
// its client has stopped relying on it.
func timeToExpiry(lock *client.Lock) string { return short(lock.Remaining() + lock.TTL()/6) }

// ignorable reports whether a signal does not end a wait.
func ignorable(sig os.Signal) bool { return sig == syscall.SIGWINCH || sig == syscall.SIGCONT }

// onRenew and onWarning are called from the client's goroutines.
func (r *runner) onRenew(time.Time) {
	if process := r.process.Load(); process != nil {
		process.Renewed()
	}
}

func (r *runner) onWarning(w client.Warning) {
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

// notStarted releases the lock of a command that could not be started.
func (r *runner) notStarted(lock *client.Lock, err error) error {
	code := startExitCode(err)
	if releaseErr := r.release(lock, 3*time.Second); releaseErr != nil {
		err = fmt.Errorf("%w; and the lock was not released: %w", err, releaseErr)
	}
	return &exitError{code: code, err: err}
}

// locksAre is the subject of a sentence about a lock.
func locksAre(lock *client.Lock) string {
	if names := lock.Names(); len(names) > 1 {
		return fmt.Sprintf("the locks %s are", namesOf(names))
	}
	return fmt.Sprintf("lock %q is", lock.Name())
}

// Exit codes of a command that cannot be run, as a shell has them.
const (
	exitCannotRun = 126
	exitNoCommand = 127
)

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

// environment returns the command's environment.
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
