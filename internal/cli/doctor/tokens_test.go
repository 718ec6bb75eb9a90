package doctor

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

func TestTokensAreNamed(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	var r Report
	r.checkTokens("n1", &client.Health{Time: now, Tokens: []client.TokenExpiry{
		{Name: "expired-job", ExpiresAt: now}, {Name: "expiring-job", ExpiresAt: now.Add(tokenHint - 1)}, {Name: "fresh-job", ExpiresAt: now.Add(tokenHint)},
	}})
	if len(r.Findings) != 2 {
		t.Fatalf("findings = %v, want two", r.Findings)
	}
	for i, name := range []string{"expired-job", "expiring-job"} {
		if f := r.Findings[i]; !strings.Contains(fmt.Sprint(f), name) || (f.Result == Wrong) != (i == 0) {
			t.Errorf("finding = %v, want it to name %s, and to be a problem only after the expiry", f, name)
		}
	}
}

// TestRotationIsNotRepeated covers the time between the two steps, when doctor still reports the old token. After
// a second rotation, --old would also revoke the token that the callers have just received.
func TestRotationIsNotRepeated(t *testing.T) {
	var r Report
	r.checkTokens("n1", &client.Health{Tokens: []client.TokenExpiry{{Name: "ci"}}})
	if got, want := fmt.Sprint(r.Findings), "unless 'distlock token ls' shows a newer one"; !strings.Contains(got, want) {
		t.Errorf("findings = %s, want %q", got, want)
	}
}

func TestClientCertificatesAreNamed(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	var r Report
	r.checkClientCertificates("n1", &client.Health{Time: now, ClientCertificates: []client.CertificateExpiry{
		{Principal: "cert:job", ExpiresAt: now}, {Principal: "cert:spiffe://a/b", ExpiresAt: now.Add(time.Hour)},
	}})
	for _, want := range []string{"wrong the certificate of cert:job expired", "cert client job --renew", "hint the certificate of cert:spiffe://a/b expires"} {
		if got := fmt.Sprint(r.Findings); !strings.Contains(got, want) {
			t.Errorf("findings = %s, want %q", got, want)
		}
	}
}
