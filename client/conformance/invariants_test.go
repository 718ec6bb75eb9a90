//go:build unix

package conformance

import (
	"errors"
	"fmt"

	"github.com/rogpeppe/go-internal/testscript"
)

// deliverStale delivers the late response while another client holds the lock that the client under
// test is acquiring in the background. The acquisition may fail or queue again, or a retry may have
// completed it earlier, but it must not return a held lock now.
func deliverStale(ts *testscript.TestScript, _ bool, args []string) {
	s, name := sceneOf(ts), args[0]
	before, err := s.play([]string{"client", "check", name})
	ts.Check(err)
	ts.Check(s.server.late.deliver())
	ts.Check(s.server.do("mend"))
	var result answer
	ts.Check(eventually(func() error {
		select {
		case result = <-s.open["client"+name]:
			return nil
		default:
		}
		if _, err := s.other.waiter(name, "client"); err != nil {
			return errors.New("the acquisition has neither ended nor queued again")
		}
		return nil
	}))
	remaining, _ := result["remaining"].(float64)
	if before["error"] == "unknown" && remaining > 0 {
		ts.Fatalf("two holders: the late acquisition of %s returned %v", name, result)
	}
}

// agree waits until the server has nothing that the client under test does not know of.
func agree(ts *testscript.TestScript, _ bool, _ []string) {
	ts.Check(eventually(sceneOf(ts).findOrphan))
}

// findOrphan returns an error if the client under test has a queue position, a lease without
// holds, or a hold that it does not report.
func (s *scene) findOrphan() error {
	leases, err := s.other.clientLeases()
	if err != nil {
		return err
	}
	for _, lease := range leases {
		if lease.GetWaitingCount() > 0 || lease.GetHoldCount() == 0 {
			return fmt.Errorf("the client left a lease or queue position behind: %v", lease)
		}
		for _, hold := range lease.GetHolds() {
			a, err := s.play([]string{"client", "check", hold.GetLocks()[0].GetName()})
			if err != nil {
				return err
			}
			if a["error"] != nil || a["token"] != float64(hold.GetToken()) {
				return fmt.Errorf("the server has the hold %v, but the client reports %v", hold, a)
			}
		}
	}
	return nil
}
