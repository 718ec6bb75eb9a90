//go:build !linux

package supervise

import (
	"os"
	"syscall"
	"time"
)

// Supervisor needs Linux: see supervise_linux.go.
type Supervisor struct{}

// New returns ErrUnsupported.
func New() (*Supervisor, error) { return nil, ErrUnsupported }

// Close does nothing.
func (s *Supervisor) Close() {}

// Signals never has one.
func (s *Supervisor) Signals() <-chan os.Signal { return nil }

// Start returns ErrUnsupported.
func (s *Supervisor) Start(Command) (*Process, error) { return nil, ErrUnsupported }

// Process never exists.
type Process struct{}

// Renewed does nothing.
func (p *Process) Renewed() {}

// Forward does nothing.
func (p *Process) Forward(os.Signal) {}

// Signal does nothing.
func (p *Process) Signal(syscall.Signal) {}

// Kill does nothing.
func (p *Process) Kill() {}

// Events never has one.
func (p *Process) Events() <-chan Event { return nil }

// Suspend does nothing.
func (p *Process) Suspend(syscall.Signal) {}

// Done is never closed.
func (p *Process) Done() <-chan struct{} { return nil }

// Wait returns at once.
func (p *Process) Wait() (Result, error) { return Result{}, ErrUnsupported }

// Die ends this process as if by a signal.
func Die(sig syscall.Signal) {
	if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
		time.Sleep(time.Second)
	}
	os.Exit(128 + int(sig))
}
