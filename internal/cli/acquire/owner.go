package acquire

import (
	"cmp"
	"fmt"
	"os"
	"slices"

	"github.com/distlock/distlock/client"
)

// processOwner returns the client's default owner.
func processOwner() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s:%d", host, os.Getpid())
}

// AddJobToDefaultOwner appends the CI job's ID, if there is one, unless the user has chosen an owner. A runner's containers
// repeat their host name and process ID, so the server would take a newer job for the restart of a replaced one.
func (f *Request) AddJobToDefaultOwner() {
	job := cmp.Or(os.Getenv("CI_JOB_ID"), os.Getenv("BUILDKITE_JOB_ID"), githubJob())
	if f.Owner == "" && job != "" {
		f.Owner = processOwner() + ":" + job
	}
}

// githubJob identifies an attempt of a GitHub workflow, or returns "". A retry keeps the run's ID.
func githubJob() string {
	run := os.Getenv("GITHUB_RUN_ID")
	if run == "" {
		return ""
	}
	return run + "." + cmp.Or(os.Getenv("GITHUB_RUN_ATTEMPT"), "1")
}

// EffectiveOwner returns the owner that the server shows for a request with an implicit lease.
func (f *Request) EffectiveOwner() string { return cmp.Or(f.Owner, processOwner()) }

// isOwn reports whether a waiter has the request's lease or, with an implicit lease, its owner.
func (f *Request) isOwn(w client.Waiter) bool {
	if f.LeaseID != 0 {
		return w.LeaseID == f.LeaseID
	}
	return w.Owner == f.EffectiveOwner()
}

// IsOrdinaryWaiter reports whether the request is in a lock's queue, but does not replace the holder.
// Several waiters may have its owner, so none of those may be replacing.
func (f *Request) IsOrdinaryWaiter(k client.LockInfo) bool {
	isOwnReplacement := func(w client.Waiter) bool { return f.isOwn(w) && w.Replacing }
	return slices.ContainsFunc(k.Waiters, f.isOwn) && !slices.ContainsFunc(k.Waiters, isOwnReplacement)
}
