package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
)

// outagePlan measures whether guarded holders can safely keep working while all servers are down. It also pauses and
// isolates the holders, because only then can a successor exist that the guard must protect.
//
// Redis is left out, because its guard has no token with which to reject a stale holder's claim.
var outagePlan = plan{
	systems:   []string{"distlock", "etcd"},
	workloads: []workload{untilDeadline, pastDeadline},
	faults:    []faultKind{killServers, isolateHolder, pauseHolder},
	report:    reportOutages,
}

// countDuringFault counts an update that began and finished during a fault.
func (r *result) countDuringFault(h hold, in injection) {
	if h.Acquired < in.start || h.Finished > in.end {
		return
	}
	if in.kind == killServers && h.Added != "" {
		r.DuringOutage++
		r.AfterTTL += count(h.Acquired >= in.start+leaseTTL)
	}
	if in.kind == isolateHolder && slices.Contains(in.holders, h.Client) {
		r.RejectedIsolated += count(h.Rejected)
	}
}

// outageViolation returns an error if the result of a long hold proves nothing, or if distlock broke a guarantee.
func (r result) outageViolation() error {
	name := setName(r.System, r.Workload)
	switch {
	case r.System == "distlock" && r.Lost > 0:
		return fmt.Errorf("%s: lost %d updates despite the guard", name, r.Lost)
	case r.DuringOutage == 0:
		return fmt.Errorf("%s: no outage hit a holder; run more rounds", name)
	case r.Workload == pastDeadline && r.RejectedIsolated == 0:
		return fmt.Errorf("%s: the guard rejected no isolated holder; run more rounds", name)
	case r.System != "distlock":
		return nil
	case r.Workload == pastDeadline && r.AfterTTL == 0:
		return fmt.Errorf("%s: no update succeeded after the TTL despite MaxDoubt", name)
	case r.Workload == untilDeadline && r.AfterTTL > 0:
		return fmt.Errorf("%s: %d updates began after the TTL; this is a bug unless the machine stalled", name, r.AfterTTL)
	}
	return nil
}

// reportOutages prints the results as a Markdown table, and returns their violations.
func reportOutages(w io.Writer, bySystem [][]result) error {
	fmt.Fprintln(w, "| System | Workload | Acknowledged | Lost | During outages | After their first TTL | Rejected | While isolated |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|---|---|")
	var err error
	for _, r := range slices.Concat(bySystem...) {
		fmt.Fprintf(w, "| %s | %s | %d | %d | %d | %d | %d | %d |\n",
			r.System, r.Workload, r.Acknowledged, r.Lost, r.DuringOutage, r.AfterTTL, r.Rejected, r.RejectedIsolated)
		err = errors.Join(err, r.outageViolation())
	}
	return err
}
