package auth

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"
)

func TestExpiriesNameOnlyTokensThatMatter(t *testing.T) {
	const day = 24 * time.Hour
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clock, path := clockwork.NewFakeClockAt(start), filepath.Join(t.TempDir(), "tokens")
	_, admin := NewToken("admin", time.Time{})
	oldText, old := NewToken("rotated", start.Add(2*day))
	_, successor := NewToken("rotated", start.Add(90*day))
	jobText, job := NewToken("job", start.Add(3*day))
	if err := os.WriteFile(path, []byte(admin.String()+"\n"+old.String()+"\n"+successor.String()+"\n"+job.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := LoadTokens(path, clock)
	if err != nil {
		t.Fatal(err)
	}
	want := func(when string, entries ...TokenEntry) {
		t.Helper()
		isSame := func(got TokenExpiry, e TokenEntry) bool { return got.Name == e.Name && got.Expires.Equal(e.Expires) }
		if got := tokens.Expiries(10); !slices.EqualFunc(got, entries, isSame) {
			t.Errorf("%s: Expiries = %v, want %v", when, got, entries)
		}
	}
	want("at first", job, successor)
	tokens.Lookup(oldText)
	want("while a replaced token is in use", old, job)
	clock.Advance(3*day - time.Hour)
	tokens.Lookup(jobText)
	clock.Advance(2 * time.Hour)
	want("just after the expiry", job, successor)
	clock.Advance(recentUse)
	want("once it is no longer in use", successor)
	tokens.Lookup(jobText)
	if err := tokens.Reload(); err != nil {
		t.Fatal(err)
	}
	want("after a rejection", job, successor)
	clock.Advance(recentUse)
	want("a day later", successor)
}
