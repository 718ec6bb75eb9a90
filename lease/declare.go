package lease

import "github.com/distlock/distlock/lease/machine"

// These are the operations of the original protocol, which calls a lock's name its key.

func (r *DeclareRequest) task(*Manager) (task, error) {
	return newCall(OpDeclare, &machine.Declare{Caller: r.Caller, Name: r.Name}), checkName("key", r.Name)
}

func (r *UndeclareRequest) task(*Manager) (task, error) {
	return newCall(OpUndeclare, &machine.Undeclare{Caller: r.Caller, Name: r.Name}), checkName("key", r.Name)
}

func (r *ReleaseClockRequest) task(*Manager) (task, error) {
	return newCall(OpReleaseClock, &machine.ReleaseClock{Caller: r.Caller, Name: r.Name, Clock: r.Clock}), checkName("key", r.Name)
}
