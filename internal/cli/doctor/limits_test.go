package doctor

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

func TestLimitNamesItsConsumers(t *testing.T) {
	type consumers = []client.Consumer
	for _, c := range []struct {
		of        string
		consumers consumers
		want, not string
	}{
		{"leases", consumers{{Of: "leases", Used: 99, Principal: "token:a"}}, "distlock lease revoke --principal token:a}", "break"},
		{"leases", consumers{{Of: "watches", Used: 7, Principal: "token:a"}}, "largest hint by watches, token:a has 7", "revoke"},
		{"waiters", consumers{{Of: "waiters", Used: 99, Owner: "web-1:", OwnerIsPrefix: true}}, "revoke --owner-prefix web-1:}", "largest"},
		{"leases", consumers{{Of: "leases", Used: 99, Owner: "it's $(x)"}}, `revoke --owner 'it'\''s $(x)'}`, "prefix"},
		{"leases", consumers{{Of: "leases", Used: 99, Owner: "a\nb"}}, `owner "a\nb" has 99`, "revoke"},
		{"leases", consumers{{Of: "leases", Used: 99}}, "clients without an owner have 99", "revoke"},
		{"locks", consumers{{Of: "locks", Used: 9, Principal: "token:victim"}}, "no single client", "revoke"},
		{"locks", consumers{{Of: "locks", Used: 99, Owner: "a"}, {Of: "closed locks", Used: 98, Owner: "a"}}, "keep 98 of its locks closed", "largest"},
		{"locks", consumers{{Of: "locks", Used: 99, Owner: "a"}, {Of: "closed locks", Used: 98, Owner: "a"}}, "distlock lock why NAME", "--all"},
		{stateLimit, consumers{{Of: "memory", Used: 90 << 20, Principal: "token:a"}}, "--max-state-mib distlock lease revoke --principal token:a}", "single"},
		{stateLimit, consumers{{Of: "memory", Used: 1 << 20, Principal: "token:a"}}, "token:a has 1 MiB no single client", "revoke"},
		{"connections", consumers{{Of: "connections", Used: 99, Address: "10.0.0.7"}}, "10.0.0.7 has 99 if the first of these leaks them, restart", "revoke"},
	} {
		var r Report
		r.checkLimits("n1", &client.Health{Usage: []client.Usage{{Of: c.of, Used: 100, Most: 100}}, Consumers: c.consumers})
		if got := fmt.Sprint(r.Findings); !strings.Contains(got, c.want) || strings.Contains(got, c.not) {
			t.Errorf("findings = %s, want %q without %q", got, c.want, c.not)
		}
	}
}

func TestVictimIsNotBlamed(t *testing.T) {
	for used, want := range map[uint64]string{100: "may not be the cause", 10: "requests-per-second"} {
		h := &client.Health{Usage: []client.Usage{{Of: "leases", Used: used, Most: 100}}}
		if got := refusalAdvice(client.Refusals{Reason: "RESOURCE_EXHAUSTED"}, h); !strings.Contains(got, want) {
			t.Errorf("advice at %d%% = %q, want %q", used, got, want)
		}
	}
}

func TestShortenedHistory(t *testing.T) {
	var r Report
	now := time.Now()
	r.checkHistory("young", &client.HistoryStatus{Since: now, Recording: true}, now)
	r.checkHistory("full", &client.HistoryStatus{Since: now.Add(-12 * time.Hour), Recording: true, Shortened: true}, now)
	if len(r.Findings) != 1 || !strings.Contains(r.Findings[0].Says, "only 12h0m") {
		t.Errorf("findings = %v, want one for the full history", r.Findings)
	}
}
