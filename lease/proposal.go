package lease

import "github.com/distlock/distlock/lease/machine"

// proposal is a command on its way to the log: a client's call, or an internalCommand.
type proposal interface {
	command() machine.Command
	// committed handles the machine's result. serving means that this node has led since the proposal.
	committed(l *loop, r *machine.Result, serving bool)
	// retry handles a batch that the log did not commit, while this node still leads.
	retry(l *loop, err error)
	// fail handles the loss of the leadership, or the end of the loop.
	fail(l *loop, err error)
}

// internalCommand is a command that the manager issues itself, such as an expiry. Its functions handle the outcome, and may be nil.
// Without onRetry, a leader repeats it until it commits, so it may be applied twice.
// A loss of the leadership drops it.
type internalCommand struct {
	cmd      machine.Command
	onCommit func(r *machine.Result, serving bool)
	onRetry  func(err error) // called instead of repeating the command
	onFail   func(err error)
}

// issue adds an internal command to the next batch, and ignores its result.
func (l *loop) issue(cmd machine.Command) { l.enqueue(&internalCommand{cmd: cmd}) }

func (c *internalCommand) command() machine.Command { return c.cmd }

func (c *internalCommand) committed(_ *loop, r *machine.Result, serving bool) {
	if c.onCommit != nil {
		c.onCommit(r, serving)
	}
}

func (c *internalCommand) retry(l *loop, err error) {
	if c.onRetry != nil {
		c.onRetry(err)
		return
	}
	l.enqueue(c)
}

func (c *internalCommand) fail(_ *loop, err error) {
	if c.onFail != nil {
		c.onFail(err)
	}
}
