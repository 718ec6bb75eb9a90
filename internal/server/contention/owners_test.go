package contention

import (
	"fmt"
	"testing"
)

func TestManyOwnersDoNotHideTheLargest(t *testing.T) {
	var lock, row tally
	lock.reset("lock", false)
	row.reset("", true)
	for _, owner := range numbered("request-%d", 3*maxOwners) {
		lock.owners.add(charge{Share: Share{owner, 1}})
		lock.owners.add(charge{Share: Share{"frequent", 0.25}})
	}
	row.owners.addAll(&lock.owners)
	got := row.result()
	if want := (Share{"frequent", 0.75 * maxOwners}); got.Holders[0] != want || len(lock.owners.byName.list) > maxOwners {
		t.Errorf("first of %d owners = %v, want %v", len(lock.owners.byName.list), got.Holders[0], want)
	}
	if want := (Share{"request-*", 3 * maxOwners}); got.Workloads[0] != want {
		t.Errorf("first workload = %v, want %v", got.Workloads[0], want)
	}
}

func TestWorkloadsSumOwnersUnlessOneStandsOut(t *testing.T) {
	for want, waited := range map[string]map[string]float64{
		"[{web-* 5} {db-0 4}]":            {"web-1": 3, "web-2": 2, "db-0": 4},
		"[{web-1 6} {db-0 4} {web-2 3}]":  {"web-1": 6, "web-2": 3, "db-0": 4},
		"[{web-* 7} {db-0 4}]":            {"web-1": 4, "web-2": 3, "db-0": 4},
		"[{web-* 4.5} {db-0 4}]":          {"web-1": 3.5, "web-2": 1, "db-0": 4},
		"[{web-* 9}]":                     {"web-0": 2, "web-1": 1, "web-2": 1, "web-3": 1, "web-4": 1, "web-5": 1, "web-6": 1, "web-7": 1},
		"[{alice 3} {bob 2} {carol-7 1}]": {"alice": 3, "bob": 2, "carol-7": 1},
	} {
		var row tally
		row.reset("lock", false)
		for owner, seconds := range waited {
			row.owners.add(charge{Share: Share{owner, seconds}})
		}
		if got := fmt.Sprint(row.result().Workloads); got != want {
			t.Errorf("workloads of %v = %s, want %s", waited, got, want)
		}
	}
}

func TestWorkloadOf(t *testing.T) {
	for owner, want := range map[string]string{
		"checkout-7d9f8b6c54-zq7wt": "checkout-*", "audit-29123456-wvnnl": "audit-*", "db-migrate-x2k9p": "db-migrate-*", "db-0": "db-*",
		"api-v2-7d9f8b6c54-zq7wt": "api-v2-*", "web-3.example.com": "web-*", "job-3f2b8c1e-9d4a-4e6f-8a7b-1c2d3e4f5a6b": "job-*",
		"ip-10-0-1-23.ec2.internal": "ip-10-0-1-23.ec2.internal", "i-0a1b2c3d": "i-0a1b2c3d", "report-2027-01-05-12": "report-*",
		"nightly-report": "nightly-report", "mail-smtp": "mail-smtp", "web.eu-1": "web.eu-1", "-1": "-1", "web-": "web-", "": "",
	} {
		if got := workloadOf(owner); got != want {
			t.Errorf("workloadOf(%q) = %q, want %q", owner, got, want)
		}
	}
}

func TestWithoutProcessID(t *testing.T) {
	for owner, want := range map[string]string{"web-3:4711": "web-3", "web-3": "web-3", "web:": "web:", ":1": ":1", "a:1:2": "a:1", "a:b1": "a:b1"} {
		if got := withoutProcessID(owner); got != want {
			t.Errorf("withoutProcessID(%q) = %q, want %q", owner, got, want)
		}
	}
}
