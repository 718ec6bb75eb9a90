package main

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/test/usertext"
)

func TestParseTime(t *testing.T) {
	zone, err := time.LoadLocation("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	const noon = "2026-12-26T12:00:00-05:00"
	for _, c := range []struct{ now, text, want string }{
		{noon, "90m", "2026-12-26T10:30:00-05:00"},
		{noon, "2d", "2026-12-24T12:00:00-05:00"},
		{noon, "2026-12-26T03:12:05.5Z", "2026-12-25T22:12:05.5-05:00"},
		{noon, "2026-12-20 03:12:05", "2026-12-20T03:12:05-05:00"},
		{noon, "2026-07-20 03:12", "2026-07-20T03:12:00-04:00"},
		{noon, "2026-12-20", "2026-12-20T00:00:00-05:00"},
		{noon, "03:12", "2026-12-26T03:12:00-05:00"},
		{noon, "12:00", noon},
		{noon, "12:00:01", "2026-12-25T12:00:01-05:00"},
		{"2027-01-01T00:10:00-05:00", "23:50", "2026-12-31T23:50:00-05:00"},
		{"2026-11-01T12:00:00-05:00", "01:30", "2026-11-01T01:30:00-05:00"}, // 01:30 occurs twice that day
		{"2026-11-01T01:10:00-05:00", "01:30", "2026-11-01T01:30:00-04:00"},
		{"2026-03-08T12:00:00-04:00", "02:30", "2026-03-07T02:30:00-05:00"}, // 02:30 is skipped that day
		{noon, "", ""}, {noon, "-1h", ""}, {noon, "5", ""}, {noon, "25:00", ""}, {noon, "2026-02-30", ""}, {noon, "yesterday", ""},
	} {
		now, _ := time.Parse(time.RFC3339, c.now)
		got := ""
		if parsed, err := parseTime(c.text, now.In(zone)); err == nil {
			got = parsed.In(zone).Format(time.RFC3339Nano)
		}
		if got != c.want {
			t.Errorf("%q at %s: got %q, want %q", c.text, c.now, got, c.want)
		}
	}
}

// second returns a local time, counted from ten seconds before a midnight.
func second(n int) time.Time { return time.Date(2026, 12, 25, 23, 59, 50+n, 0, time.Local) }

func checkText(t *testing.T, got, want string) {
	t.Helper()
	if want = strings.TrimPrefix(want, "\n"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestShowPeriod(t *testing.T) {
	ann := []client.HistoryHolder{{Token: 1, Owner: "ann"}}
	r := historyResult{sinceTooEarly: true, History: client.History{
		NodeID: "n1", Since: second(-50), NextSince: time.Date(2026, 12, 27, 0, 0, 0, 5, time.UTC),
		Gaps: []client.HistoryGap{{Since: second(14), Until: second(15)}, {Since: second(16), Until: second(17), Counted: 70}, {Since: second(30)}},
		Entries: []client.HistoryEntry{
			{Token: 1, Owner: "ann", Principal: "anonymous", GrantedAt: second(0), EndedAt: second(5), Cause: client.CauseRecalled, By: "ops", ByPrincipal: "cert:ops", Reason: "fix"},
			{Token: 2, Owner: "bob", QueuedAt: second(1), GrantedAt: second(5), Waited: 4 * time.Second, WaitedFor: ann, HandedOverBy: 1, EndedAt: second(6), Cause: client.CauseReleased},
			{Owner: "cy", QueuedAt: second(2), EndedAt: second(3), WaitedFor: ann, Cause: client.CauseReleased},
			{Owner: "di", QueuedAt: second(3), EndedAt: second(4), Cause: client.CauseExpired},
			{Counted: 512, GrantedAt: second(10), EndedAt: second(11), Cause: client.CauseReleased},
			{Token: 600, Owner: "ed", Principal: "token:ci", Shared: true, GrantedAt: second(12), EndedAt: second(14), EndUnknown: true},
			{Token: 700, GrantedAt: second(18)},
			{Owner: "flo", QueuedAt: second(19), WaitedFor: []client.HistoryHolder{{Token: 700}}},
		},
	}}
	var out strings.Builder
	r.showPeriod(&out, "a", second(20))
	checkText(t, out.String(), `
a on 2026-12-25 (INCOMPLETE: see the warnings below)
START     END       TOKEN  OWNER  HELD  OUTCOME                          WAITED
23:59:50  23:59:55  1      ann    5s    recalled by ops (cert:ops): fix  -
23:59:52  23:59:53  -      cy     -     gave up                          1s for ann
23:59:53  23:59:54  -      di     -     expired while waiting            1s
23:59:55  23:59:56  2      bob    1s    released                         4s for ann (handed over)
a on 2026-12-26 (INCOMPLETE: see the warnings below)
START     END       TOKEN  MODE    OWNER  PRINCIPAL  HELD  OUTCOME                   WAITED
00:00:00  00:00:01  -      -       -      -          -     512 short holds, counted  -
00:00:02  -         600    shared  ed     token:ci   >2s   end unknown (gap)         -
00:00:08  -         700    -       -      -          2s    still holds               -
00:00:09  -         -      -       flo    -          -     still waits               1s for token 700
WARNING: the history of n1 starts at 2026-12-25 23:59:00, after --since; earlier holds are missing
WARNING: n1 has a gap from 2026-12-26 00:00:04 to 2026-12-26 00:00:05; holds in it may be missing
WARNING: n1 counted 70 short holds without their lock names from 2026-12-26 00:00:06 to 2026-12-26 00:00:07
WARNING: n1 has not been recording since 2026-12-26 00:00:20; later holds are missing
WARNING: the list was cut after entry 8; to see the rest, raise --limit or use --since 2026-12-27T00:00:00.000000005Z
`)
}

func TestShowInstant(t *testing.T) {
	r := historyResult{History: client.History{NodeID: "n1", Entries: []client.HistoryEntry{
		{Name: "a", Token: 9, Owner: "later", QueuedAt: second(1), GrantedAt: second(6)},
		{Name: "a", Token: 2, Owner: "just", QueuedAt: second(2), GrantedAt: second(5)},
		{Name: "a", Owner: "never", QueuedAt: second(3), EndedAt: second(7)},
		{Name: "b", Counted: 512, GrantedAt: second(4), EndedAt: second(6)},
	}}}
	var out strings.Builder
	r.showInstant(&out, second(5))
	r.Entries, r.Gaps = nil, []client.HistoryGap{{Since: second(4), Until: second(6)}}
	r.showInstant(&out, second(5))
	checkText(t, out.String(), `
locks at 2026-12-25 23:59:55 (INCOMPLETE: see the warnings below)
NAME  STATE  TOKEN  SINCE                OWNER
a     holds  2      2026-12-25 23:59:55  just
a     waits  -      2026-12-25 23:59:51  later
a     waits  -      2026-12-25 23:59:53  never
WARNING: b may have had an unlisted holder (512 short holds, counted)
no holders or waiters recorded at 2026-12-25 23:59:55
WARNING: n1 has a gap from 2026-12-25 23:59:54 to 2026-12-25 23:59:56; holds in it may be missing
`)
}

func TestHistoryEscapesUserText(t *testing.T) {
	for _, text := range usertext.Samples {
		r := historyResult{History: client.History{Entries: []client.HistoryEntry{
			{
				Name: text, Token: 2, Owner: text, Principal: text, QueuedAt: second(0), GrantedAt: second(1), EndedAt: second(3),
				WaitedFor: []client.HistoryHolder{{Owner: text}}, Cause: client.CauseRecalled, By: text, ByPrincipal: text, Reason: text,
			},
			{Name: text, Counted: 2, GrantedAt: second(2), EndedAt: second(3)},
		}}}
		var out strings.Builder
		r.showPeriod(&out, text, second(4))
		r.showInstant(&out, second(2))
		historyResult{}.showPeriod(&out, text, second(4))
		// A space at either end is escaped only at the edge of a cell.
		shown := strings.Count(out.String(), escape.Value(strings.TrimSpace(text)))
		if shown != 12 || strings.ContainsFunc(out.String(), func(r rune) bool { return r != '\n' && escape.Hidden(r) }) {
			t.Errorf("%+q is shown %d times, want 12 and no hidden characters:\n%+q", text, shown, out.String())
		}
	}
}

func TestDescribeHistory(t *testing.T) {
	for want, h := range map[string]*client.HistoryStatus{
		"n1 keeps no history": nil,
		"history of n1: since 2026-12-25 23:59:50, 1.50 MiB, 0 gaps":               {Since: second(0), Bytes: 3 << 19, Recording: true},
		"history of n1: since 2026-12-25 23:59:50, 0.00 MiB, 1 gap; NOT RECORDING": {Since: second(0), Gaps: 1},
		"history of n1: its file is not open; NOT RECORDING":                       {},
	} {
		checkText(t, describeHistory(client.Status{NodeID: "n1", History: h}), want)
	}
}
