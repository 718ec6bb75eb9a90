package main

import (
	"errors"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// cores is the CPUs on which a process may run. nil means those of this program.
type cores []int

// splitCores returns one CPU for all servers, and the others for the clients.
func splitCores() (servers, clients cores, err error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return nil, nil, err
	}
	var all cores
	for cpu := 0; len(all) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			all = append(all, cpu)
		}
	}
	if len(all) < 2 {
		return nil, nil, errors.New("this comparison needs two CPUs")
	}
	return all[:1], all[1:], nil
}

// start starts a command on these CPUs. A child inherits those of the thread that starts it.
func (c cores) start(cmd *exec.Cmd) error {
	if c == nil {
		return cmd.Start()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var own, wanted unix.CPUSet
	for _, cpu := range c {
		wanted.Set(cpu)
	}
	if err := unix.SchedGetaffinity(0, &own); err != nil {
		return err
	}
	if err := unix.SchedSetaffinity(0, &wanted); err != nil {
		return err
	}
	defer unix.SchedSetaffinity(0, &own)
	return cmd.Start()
}
