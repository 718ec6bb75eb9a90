//go:build model

// Package model checks the Promela models of the lease protocol with Spin. The invariant is that two
// clients never rely on the lock at once. Each search must be exhaustive, reach the mechanisms that
// it is meant to cover, and fail with each of its planted mistakes.
//
// The models are not derived from the code, so a change to the protocol needs the same change here. They leave
// out Raft, shared locks, handovers, lock-delays, followed leases, clients that do not support
// recalls, and the exceptions to mutual exclusion in docs/semantics.md.
package model

import (
	"flag"
	"slices"
	"strings"
	"testing"
)

var large = flag.Bool("large", false, "also run the searches that take minutes")

// A search checks one model within the bounds of its settings. The lists are separated by spaces.
type search struct {
	name, model string
	settings    string
	reaches     string // in addition to turns
	mistakes    string
	large       bool
}

// turns has each model's evidence that either client can hold the lock after the other.
var turns = map[string]string{
	"clocks":   "first_after_second second_after_first",
	"protocol": "client_after_rival rival_after_client",
}

var searches = []search{{
	name: "clock rates", model: "clocks", settings: "TTL=39",
	reaches:  "renewed released lease_expires",
	mistakes: "margin_of_a_seventh clock_beyond_bound counted_from_response",
}, {
	name: "failover", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 IMPLICIT=1 FAILOVER=1 DEPOSED=1",
	reaches: "lease_expires mark_cleared lease_resumes_from_mark renewal_at_deposed_leader deposed_leader_answers stale_command_ignored renewal_overtaken",
	mistakes: "no_term_confirmation mark_not_cleared uncommitted_mark_ignored stale_command_applied renewal_during_expiry " +
		"grant_counted_from_response renewal_counted_from_response",
}, {
	name: "recall and failover", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 RECALL=4 FAILOVER=1",
	reaches:  "recall_ends_hold recall_resumes_from_mark mark_cleared",
	mistakes: "recall_ignores_lease recall_not_reported failover_shortens_recall",
}, {
	name: "limit and failover", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 MAX_HOLD=4 FAILOVER=1",
	reaches:  "limit_ends_hold limit_resumes_from_mark",
	mistakes: "limit_not_reported",
}, {
	name: "limit below the TTL", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 MAX_HOLD=2",
	reaches:  "limit_ends_hold renewal_overtaken",
	mistakes: "limit_counted_from_response any_renewal_vouches",
}, {
	name: "implicit lease", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 IMPLICIT=1 RECALL=4 MAX_HOLD=4",
	reaches:  "recall_ends_hold limit_ends_hold shortened_grant grant_verified renewal_overtaken",
	mistakes: "shortened_grant_unverified recall_hides_limit",
}, {
	name: "late responses", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 RECALL=4",
	reaches:  "grant_arrives_after_loss grant_verified renewal_overtaken loss_listed",
	mistakes: "late_grant",
}, {
	name: "unlisted losses", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 RECALL=4 MAX_HOLD=4 LOSSES=2",
	reaches:  "loss_listed repeated_acquire_finds_hold repeated_acquire_finds_loss",
	mistakes: "unlisted_loss_ignored loss_not_final",
}, {
	name: "doubt and failover", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 IMPLICIT=1 DOUBT=1 FAILOVER=1",
	reaches:  "resumed_after_doubt resumed_after_outage old_response_during_rival renewal_overtaken mark_cleared",
	mistakes: "resume_on_old_response",
}, {
	name: "doubt and deposed leader", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 IMPLICIT=1 DOUBT=1 FAILOVER=1 DEPOSED=1",
	reaches: "resumed_after_outage old_response_during_rival deposed_leader_answers",
}, {
	name: "doubt and recall", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 IMPLICIT=1 DOUBT=1 FAILOVER=1 RECALL=4",
	reaches:  "resumed_after_outage resumed_with_recall recall_ends_doubt recall_resumes_from_mark",
	mistakes: "resume_ignores_recall",
}, {
	name: "doubt and limit", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 IMPLICIT=1 DOUBT=1 FAILOVER=1 MAX_HOLD=4",
	reaches:  "resumed_after_outage resumed_near_limit limit_ends_doubt doubt_counts_toward_limit limit_resumes_from_mark",
	mistakes: "resume_ignores_limit",
}, {
	name: "clock rates, finer ticks", model: "clocks", settings: "TTL=78", large: true,
	reaches: "renewed released lease_expires",
}, {
	name: "failover, explicit lease", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 FAILOVER=1 DEPOSED=1", large: true,
	reaches: "mark_cleared lease_resumes_from_mark deposed_leader_answers renewal_overtaken",
}, {
	name: "recall, limit and failover", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 RECALL=4 MAX_HOLD=4 FAILOVER=1", large: true,
	reaches: "recall_ends_hold limit_ends_hold recall_resumes_from_mark limit_resumes_from_mark",
}, {
	name: "recall and limit, finer ticks", model: "protocol", settings: "TTL=6 IN_FLIGHT=1 RECALL=7 MAX_HOLD=8 LOSSES=1", large: true,
	reaches: "recall_ends_hold limit_ends_hold repeated_acquire_finds_loss",
}, {
	name: "doubt, deposed leader and two renewals", model: "protocol", settings: "TTL=3 IN_FLIGHT=2 IMPLICIT=1 DOUBT=1 FAILOVER=1 DEPOSED=1", large: true,
	reaches: "resumed_after_outage old_response_during_rival deposed_leader_answers renewal_overtaken",
}, {
	name: "doubt, recall and limit", model: "protocol", settings: "TTL=3 IN_FLIGHT=1 IMPLICIT=1 DOUBT=1 FAILOVER=1 RECALL=4 MAX_HOLD=4", large: true,
	reaches: "resumed_after_outage resumed_with_recall resumed_near_limit recall_ends_doubt limit_ends_doubt",
}}

func TestModels(t *testing.T) {
	verifiers := make(map[string]verifier)
	for model := range turns {
		verifiers[model] = compile(t, model)
	}
	for _, s := range searches {
		if s.large && !*large {
			continue
		}
		t.Run(s.name, func(t *testing.T) { s.check(t, verifiers[s.model]) })
	}
	t.Run("incomplete searches fail", func(t *testing.T) { checkIncomplete(t, verifiers["clocks"]) })
}

func (s search) check(t *testing.T, v verifier) {
	out := v.run(t, s.settings)
	if out.violated() {
		t.Fatalf("two clients rely on the lock with %s after these steps:\n%s", s.settings, v.counterexample(t, s.settings))
	}
	states, complete := out.exhausted()
	if !complete {
		t.Fatalf("the search is incomplete; lower its bounds:\n%s", out)
	}
	for _, name := range strings.Fields(turns[s.model] + " " + s.reaches) {
		if !out.reached(name) {
			t.Errorf("the search is vacuous: it never reached %s", name)
		}
	}
	found := 0
	for _, mistake := range strings.Fields(s.mistakes) {
		if v.run(t, s.settings+" "+mistake+"=1").violated() {
			found++
		} else {
			t.Errorf("the planted mistake %s was not found", mistake)
		}
	}
	t.Logf("%s: %d states, no violation; planted mistakes found: %d", s.settings, states, found)
}

// checkIncomplete cuts a search short by each of Spin's limits.
func checkIncomplete(t *testing.T, v verifier) {
	const settings = "TTL=39"
	for limit, out := range map[string]output{
		"depth":    v.run(t, settings, "-m5"),
		"memory":   v.run(t, settings, "-w33"),
		"bitstate": compile(t, "clocks", "-O0", "-DBITSTATE").run(t, settings),
	} {
		if _, complete := out.exhausted(); complete {
			t.Errorf("a search limited by %s passes as exhaustive:\n%s", limit, out)
		}
	}
}

func TestEveryMistakeIsPlanted(t *testing.T) {
	for model := range turns {
		var planted []string
		for _, s := range searches {
			if s.model == model {
				planted = append(planted, strings.Fields(s.mistakes)...)
			}
		}
		slices.Sort(planted)
		if declared := declaredMistakes(t, model); !slices.Equal(planted, declared) {
			t.Errorf("mistakes planted in %s = %v, want %v", model, planted, declared)
		}
	}
}
