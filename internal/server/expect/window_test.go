package expect

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestSpellingsOfAWindow(t *testing.T) {
	for want, spellings := range map[string][]string{
		"Mon-Fri UTC":                       {"Mon-Fri", "mon-fri utc", "Monday - Friday", "MON..FRI", "Mo–Fr", "Monday to Friday", "weekdays", "Mon-Wed,Thurs,Fri"},
		"Mon,Wed,Fri UTC":                   {"Mon,Wed,Fri", "Fri, Mon and Wed", "Mondays Wednesdays Fridays"},
		"Mon-Thu,Sun Asia/Tel_Aviv":         {"Sun-Thu Asia/Tel_Aviv"},
		"Sat-Sun America/Port-au-Prince":    {"weekends America/Port-au-Prince", "Sat,Sun, America/Port-au-Prince"},
		"Mon-Fri 08:00-18:00 Europe/Berlin": {"Mon-Fri 08:00-18:00 Europe/Berlin", "Mon-Fri, 8:00 - 18:00, Europe/Berlin", "Mon-Fri 8-18 Europe/Berlin"},
		"Mon-Sun 09:30-12:00 UTC":           {"9:30am-12pm", "daily 9.30 AM to 12 PM"},
		"Tue 22:00-06:00 UTC":               {"Tues 22:00-06:00", "Tue 22-6"},
		"Mon-Fri 09:00-17:00 CET":           {"9am-5pm Mon-Fri CET", "9-17 CET, weekdays", "CET Mon-Fri 9:00 -17:00", "9-17, Mon-Fri (CET)"},
		"Sat 18:00-24:00 UTC":               {"Sat 18:00-24:00"},
	} {
		for _, text := range append(spellings, want) {
			if w, mistake := parseWindow(text); w == nil || w.String() != want {
				t.Errorf("%q = %v, %q; want %q", text, w, mistake, want)
			}
		}
	}
	for _, text := range []string{
		"", "UTC", "Europe/Berlin", "Mon-Fri Berlin", "Mon-Fri Local", "Mon-", "S", "Mon-Tue-Wed", "1-5 * * *", "Mon 9-5", "Mon 1-5pm", "Mon 08:00",
		"Mon 08:00-08:00", "Mon 08:60-10:00", "Mon 08:00-24:01", "Mon 13pm-2pm", "Mon 08:00-12:00,13:00-17:00",
		"1-5", "Mon 9:00-5:00", "Mon 9am-5", "Mon europe/berlin", "Mon 9-17 Tue", "Mon 09:00 UTC -05:00", "9-12 13-17", "9-17 1-5", "Mon to UTC",
	} {
		if w, mistake := parseWindow(text); w != nil || mistake == "" {
			t.Errorf("%q = %v, want it rejected", text, w)
		}
	}
}

// TestOnlyTimeInsideTheWindowCounts finds the minute in which each limit is reached. Berlin changes its clocks on 28 March and 31 October 2027.
func TestOnlyTimeInsideTheWindowCounts(t *testing.T) {
	for name, test := range map[string]struct {
		window, since, reached string
		limit                  time.Duration
	}{
		"in the week":          {"Mon-Fri Europe/Berlin", "2027-03-01 02:00", "2027-03-02 04:00", 26 * time.Hour},
		"over a short weekend": {"Mon-Fri Europe/Berlin", "2027-03-26 02:00", "2027-03-29 04:00", 26 * time.Hour},
		"over a long weekend":  {"Mon-Fri Europe/Berlin", "2027-10-29 02:00", "2027-11-01 04:00", 26 * time.Hour},
		"from a Saturday":      {"Mon-Fri Europe/Berlin", "2027-03-06 12:00", "2027-03-09 02:00", 26 * time.Hour},
		"overnight":            {"Mon-Fri 08:00-18:00 Europe/Berlin", "2027-03-26 17:45", "2027-03-29 08:05", 20 * time.Minute},
		"after midnight":       {"Fri 22:00-06:00 Europe/Berlin", "2027-03-06 05:00", "2027-03-12 23:00", 2 * time.Hour},
		"on a day of 23 hours": {"Sun Europe/Berlin", "2027-03-27 12:00", "2027-04-04 01:00", 24 * time.Hour},
		"without a midnight":   {"Sun America/Havana", "2027-03-14 01:00", "2027-03-14 13:00", 12 * time.Hour},
	} {
		w, _ := parseWindow(test.window)
		at := func(text string) time.Time {
			parsed, err := time.ParseInLocation("2006-01-02 15:04", text, w.zone)
			if err != nil {
				t.Fatal(err)
			}
			return parsed
		}
		since, reached := at(test.since).UnixNano(), at(test.reached)
		for offset := -72 * time.Hour; offset < 200*time.Hour; offset += 30 * time.Minute {
			if now := reached.Add(offset + time.Second); w.exceeds(since, now, test.limit) != (offset >= 0) {
				t.Errorf("%s: at %v, the limit is exceeded: %t", name, now, offset < 0)
				break
			}
		}
	}
}
