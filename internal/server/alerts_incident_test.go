//go:build alerts

package server_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// incidentStage is what the members export in one stage of an incident, and what the operator should see.
type incidentStage struct {
	scrapes      map[string]map[string]float64 // by member; nil if it is stopped
	down         []string
	isLeaderless bool
	holds        int
}

// recordIncident takes a cluster through an incident. Its first stage is healthy.
func recordIncident(t *testing.T) (stages []incidentStage) {
	var cutOff atomic.Value // a peer address
	all := rig.StartThree(t, func(c *server.Config) {
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			cut, isPeer := cutOff.Load(), slices.Contains(slices.Collect(maps.Values(c.InitialCluster)), address)
			if isPeer && (cut == address || cut == c.PeerAddress) {
				return nil, errors.New("blocked")
			}
			return memnet.DialContext(ctx, network, address)
		}
	})
	record := func(s incidentStage) {
		time.Sleep(20 * time.Second) // in synctest's fake time, for the members' connection tests
		s.scrapes = make(map[string]map[string]float64)
		for _, r := range all {
			s.scrapes[r.Config.NodeID] = nil
			if !r.Draining().Load() {
				s.scrapes[r.Config.NodeID] = parseValues(scrapeNow(r).text)
			}
		}
		stages = append(stages, s)
	}
	stop := func(i int) string {
		if err := all[i].Stop(); err != nil {
			t.Fatal(err)
		}
		return all[i].Config.NodeID
	}
	start := func(i int) { all[i] = rig.Start(t, func(c *server.Config) { *c = all[i].Config }) }

	hold := all.Leader().Acquire("a", time.Hour)
	record(incidentStage{holds: 1})

	first := stop(2)
	record(incidentStage{holds: 1, down: []string{first}})

	if _, err := all[0].Replica().TransferLeadership(all[1].Config.NodeID); err != nil {
		t.Fatal(err)
	}
	record(incidentStage{holds: 1, down: []string{first}})

	second := stop(1)
	record(incidentStage{isLeaderless: true, down: []string{first, second}})

	start(1)
	start(2)
	record(incidentStage{holds: 1})

	// A follower is cut off, but is still scraped. It restarts, because only new connections are blocked.
	leader := all.Leader()
	cutOff.Store(all[2].Config.PeerAddress)
	follower := stop(2)
	start(2)
	release(leader, hold)
	record(incidentStage{down: []string{follower}})

	cutOff.Store("")
	record(incidentStage{})
	return stages
}

// TestIncidentPagesItsCluster replays an incident beside a healthy cluster, and checks the alerts and the dashboard's first screen.
func TestIncidentPagesItsCluster(t *testing.T) {
	var stages []incidentStage
	synctest.Test(t, func(t *testing.T) { stages = recordIncident(t) })
	for name, clusters := range map[string][2]string{
		"one job in two namespaces": {`job="distlock",namespace="prod"`, `job="distlock",namespace="staging"`},
		"two jobs and no namespace": {`job="prod"`, `job="staging"`},
	} {
		t.Run(name, func(t *testing.T) {
			const stepsPerStage = 4
			r, prod, staging := newReplay(t, 1), clusters[0], clusters[1]
			for step := range len(stages) * stepsPerStage {
				s := stages[step/stepsPerStage]
				for member, values := range s.scrapes {
					r.add(step, fmt.Sprintf("%s,instance=%q", prod, member), values)
					r.add(step, fmt.Sprintf("%s,instance=%q", staging, member), stages[0].scrapes[member])
				}
				if len(s.down) > 0 {
					r.expectNoneResolved(step)
				}
				if len(s.down) == 0 || step%stepsPerStage == stepsPerStage-1 {
					s.check(t, r, step, prod, staging)
				}
			}
			r.run(t)
		})
	}
}

func (s incidentStage) check(t *testing.T, r *replay, step int, prod, staging string) {
	t.Helper()
	pages, tiles := map[string]int{}, map[string]int{prod: 0, staging: 0}
	holds, unmet := map[string]int{prod: s.holds, staging: 1}, map[string]int{prod: 0, staging: 0}
	for _, member := range s.down {
		labels := fmt.Sprintf("%s,member=%q", prod, member)
		pages[labels+`,alertname="DistlockMemberDown"`], tiles[labels] = 1, 1
		delete(tiles, prod)
	}
	if s.isLeaderless {
		pages[prod+`,alertname="DistlockNoLeader"`], unmet[prod] = 1, -1
		delete(holds, prod)
	}
	r.expect(step, `count by (alertname, job, namespace, member) (ALERTS{alertstate="firing",severity="page"})`, pages)
	all := panels(t)
	for title, want := range map[string]map[string]int{
		"Members down": tiles, "Holds": holds, "Unmet expectations": unmet, "Members up": {prod: 3 - len(s.down), staging: 3},
	} {
		i := slices.IndexFunc(all, func(p panel) bool { return p.Title == title })
		if i < 0 {
			t.Fatalf("the dashboard has no panel %q", title)
		}
		r.expect(step, strings.NewReplacer("$job", ".*", "$namespace", ".*").Replace(all[i].Targets[0].Expr), want)
	}
}
