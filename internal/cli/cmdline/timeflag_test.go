package cmdline

import (
	"strings"
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	const (
		noon       = "2026-12-26T12:00:00-05:00"
		afterFall  = "2026-11-01T12:00:00-05:00" // 01:30 occurs twice that day
		afterSkip  = "2026-03-08T12:00:00-04:00" // 02:30 is skipped that day
		sameSecond = "2026-12-26T03:12:05Z 1s"
		syntax     = "use a time such as"
	)
	// want is the first instant and the length, or a part of the error.
	for _, c := range []struct{ zone, now, text, want string }{
		{"", noon, "90m", "2026-12-26T15:30:00Z 1ns"},
		{"", noon, "1d12h ago", "2026-12-25T05:00:00Z 1ns"},
		{"", noon, "1w", "2026-12-19T17:00:00Z 1ns"},
		{"", noon, "1y", "2025-12-26T17:00:00Z 1ns"},
		{"", noon, "now", "2026-12-26T17:00:00Z 1ns"},
		{"", noon, "2026-12-26T03:12:05.5Z", "2026-12-26T03:12:05.5Z 100ms"},
		{"", noon, "2026-12-26T03:12:05,000000001+00:00", "2026-12-26T03:12:05.000000001Z 1ns"},
		{"", noon, "2026-12-25T22:12:05", sameSecond},
		{"", noon, "2026/12/25 22:12:05", sameSecond},
		{"", noon, "2026-12-25 22:12:05 EST", sameSecond},
		{"", noon, "2026-12-26t03:12:05z", sameSecond},
		{"", noon, "2026-12-26T03:12:05+0000", sameSecond},
		{"", noon, "2026-12-26 03:12:05 UTC", sameSecond},
		{"", noon, "2026-12-26 08:42:05+05:30", sameSecond},
		{"", noon, "2026-12-25 23:42:05 -0330 NST", sameSecond},
		{"", noon, "2026-12-26 15:12:05 +12", sameSecond},
		{"", noon, "2026-12-26 12:12:05 Asia/Tokyo", sameSecond},
		{"", noon, "Fri Dec 25 22:12:05 EST 2026", sameSecond},
		{"", noon, "Sat, 26 Dec 2026 03:12:05 GMT", sameSecond},
		{"", noon, "Sat, 26 Dec 2026 04:12:05 +0100", sameSecond},
		{"", noon, "20261226T031205Z", sameSecond},
		{"", noon, "@1798254725", sameSecond},
		{"", noon, "@1798254725.25", "2026-12-26T03:12:05.25Z 10ms"},
		{"", noon, "2026-07-20 03:12", "2026-07-20T07:12:00Z 1m0s"},
		{"", noon, "2026-12-20", "2026-12-20T05:00:00Z 24h0m0s"},
		{"", noon, "today", "2026-12-26T05:00:00Z 24h0m0s"},
		{"", noon, "Yesterday 3:12", "2026-12-25T08:12:00Z 1m0s"},
		{"", noon, "today Asia/Tokyo", "2026-12-26T15:00:00Z 24h0m0s"},
		{"", noon, "12:00", "2026-12-26T17:00:00Z 1m0s"},
		{"", noon, "16:00 UTC", "2026-12-26T16:00:00Z 1m0s"},
		{"", noon, "12:00:01", "2026-12-25T17:00:01Z 1s"},
		{"", "2027-01-01T00:10:00-05:00", "23:50", "2027-01-01T04:50:00Z 1m0s"},
		{"", afterFall, "today", "2026-11-01T04:00:00Z 25h0m0s"},
		{"", afterFall, "01:30", "twice; add -04:00 for the first time, or -05:00 for the second"},
		{"", noon, "2026-11-01 01:30", "twice"},
		{"", afterFall, "01:30 EDT", "2026-11-01T05:30:00Z 1m0s"},
		{"", afterFall, "01:30 -05:00", "2026-11-01T06:30:00Z 1m0s"},
		{"", "2026-11-01T01:10:00-05:00", "01:30", "2026-11-01T05:30:00Z 1m0s"},
		{"", afterSkip, "02:30", "skipped 2026-03-08 02:30:00"},
		{"", noon, "2026-03-08 02:30", "skipped"},
		{"America/Santiago", noon, "2026-09-06", "2026-09-06T04:00:00Z 23h0m0s"}, // it has no midnight
		{"Australia/Lord_Howe", noon, "2026-04-05 01:45", "twice; add +11:00 for the first time, or +10:30"},
		{"", noon, "03:12 CST", `unknown time zone "CST"`},
		{"", noon, "", syntax}, {"", noon, "-1h", syntax}, {"", noon, "5", syntax}, {"", noon, "25:00", syntax},
		{"", noon, "2026-02-30", syntax}, {"", noon, "@1798254725000", syntax}, {"", noon, "UTC", syntax},
	} {
		if c.zone == "" {
			c.zone = "America/New_York"
		}
		zone, _ := LoadZone(c.zone)
		now, _ := time.Parse(time.RFC3339, c.now)
		span, err := parseTime(c.text, now.In(zone))
		got := span.First.UTC().Format(time.RFC3339Nano) + " " + (span.Last.Sub(span.First) + 1).String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q at %s = %q, want %q", c.text, c.now, got, c.want)
		}
	}
}

func TestAmbiguousTimeHasAnInstant(t *testing.T) {
	for _, c := range []struct{ zone, now, text, want string }{
		{"America/New_York", "2026-11-01T17:00:00Z", "01:30", "2026-11-01T06:30:00Z"},
		{"America/New_York", "2026-03-08T17:00:00Z", "02:30", "2026-03-07T07:30:00Z"},
		{"America/New_York", "2026-12-26T17:00:00Z", "2026-11-01 01:30", "2026-11-01T05:30:00Z"},
		{"America/New_York", "2026-12-26T17:00:00Z", "2026-03-08 02:30", "2026-03-08T06:30:00Z"},
		{"Europe/Berlin", "2026-10-25T00:45:00Z", "today 02:30", "2026-10-25T00:30:00Z"},
		{"Europe/Berlin", "2026-10-25T01:15:00Z", "2026-10-25 02:30", "2026-10-25T00:30:00Z"},
		{"Europe/Berlin", "2026-12-26T17:00:00Z", "2026-10-25 02:30", "2026-10-25T01:30:00Z"},
	} {
		zone, _ := LoadZone(c.zone)
		now, _ := time.Parse(time.RFC3339, c.now)
		span, err := parseTime(c.text, now.In(zone))
		_, isAmbiguous := err.(ambiguousError)
		if got := span.First.UTC().Format(time.RFC3339); got != c.want || !isAmbiguous {
			t.Errorf("%q in %s = %s, %v, want %s and an ambiguousError", c.text, c.zone, got, err, c.want)
		}
	}
}

func TestSplitTimeIsRecognized(t *testing.T) {
	for _, c := range []struct {
		text, arg string
		want      bool
	}{
		{"2026-12-26", "03:12", true}, {"03:12", "UTC", true}, {"1h", "ago", true}, {"", "today", false},
		{"03:12", "z", false}, {"03:12", "Europe/Berlin", false}, {"today", "job", false}, {"2026-12-26T03:12:05+0000", "JOB", false},
	} {
		if got := (TimeFlag{Text: c.text}).continuesIn(c.arg); got != c.want {
			t.Errorf("%q continues in %q = %t, want %t", c.text, c.arg, got, c.want)
		}
	}
}

func TestLoadZone(t *testing.T) {
	summer := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	for tz, want := range map[string]string{
		"Asia/Tokyo": "21:00 JST", ":Asia/Tokyo": "21:00 JST", "JST-9": "21:00 JST", "<+0530>-5:30": "17:30 +0530",
		"CET-1CEST,M3.5.0,M10.5.0/3": "14:00 CEST",
		"Asia/Tokio":                 "", "Etc/GMT+15": "", "CET-1CEST,M3": "", "/no/such/file": "", "+09:00": "",
	} {
		got := ""
		if zone, ok := LoadZone(tz); ok {
			got = summer.In(zone).Format("15:04 MST")
		}
		if got != want {
			t.Errorf("noon UTC with TZ=%s = %q, want %q", tz, got, want)
		}
	}
}
