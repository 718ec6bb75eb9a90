package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// ownCPU returns the CPU time that this process has used.
func ownCPU() time.Duration {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t)
	return time.Duration(t.Nano())
}

// cpu returns the CPU time that the process has used, even if it has exited.
func (p *process) cpu() time.Duration {
	var t unix.Timespec
	clock := int32(^p.cmd.Process.Pid<<3 | 2) // as clock_getcpuclockid(3) computes it
	if p.exitError() == nil && unix.ClockGettime(clock, &t) == nil {
		return time.Duration(t.Nano())
	}
	<-p.exited
	return p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
}

func (p *process) residentBytes() (int, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	var size, resident int
	_, err = fmt.Sscan(string(text), &size, &resident)
	return resident * os.Getpagesize(), err
}

// cpu returns the CPU time that all members have used, including before their restarts.
func (c *cluster) cpu() time.Duration {
	total := c.earlierCPU
	for _, p := range c.processes {
		total += p.cpu()
	}
	return total
}

// usage is the resource usage of a healthy cluster.
type usage struct {
	cpus     float64 // of all members
	resident []int   // bytes, by member
}

// measureUsage observes the cluster for d.
func (c *cluster) measureUsage(ctx context.Context, d time.Duration) (usage, error) {
	start, before := time.Now(), c.cpu()
	sleep(ctx, d)
	u := usage{cpus: float64(c.cpu()-before) / float64(time.Since(start))}
	for _, p := range c.processes {
		bytes, err := p.residentBytes()
		if err != nil {
			return u, err
		}
		u.resident = append(u.resident, bytes)
	}
	return u, ctx.Err()
}
