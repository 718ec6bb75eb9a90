package lease

import "github.com/distlock/distlock/lease/machine"

func (r *DeclareRequest) task(*Manager) (task, error) {
	return named(OpDeclare, r.Name, &machine.Declare{Caller: r.Caller, Name: r.Name})
}

func (r *UndeclareRequest) task(*Manager) (task, error) {
	return named(OpUndeclare, r.Name, &machine.Undeclare{Caller: r.Caller, Name: r.Name})
}

func (r *ReleaseClockRequest) task(*Manager) (task, error) {
	return named(OpReleaseClock, r.Name, &machine.ReleaseClock{Caller: r.Caller, Name: r.Name, Clock: r.Clock})
}

// named returns the task for a command of the original's protocol.
func named(op Op, lock string, cmd machine.Command) (task, error) {
	if err := checkName("key", lock); err != nil {
		return nil, err
	}
	return command(op, cmd), nil
}
