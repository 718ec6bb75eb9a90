package expect

import (
	"strings"
	"testing"
	"time"
)

func TestRejectedZoneIsNamed(t *testing.T) {
	for zone, want := range map[string]string{
		"PST": `"PST" is not a time zone`, "(CEST)": `"CEST" is not`, "Eastern Time": `"Eastern" is not`, "Z": `"Z" is not`,
		"UTC+2": `"UTC+2" is an offset`, "gmt-5": `"gmt-5" is an offset`, "UTC +2": `"+2" is an offset`, "-05:00": `"-05:00" is an offset`,
		"CET Europe/Berlin": "two time zones",
	} {
		for _, times := range []string{"Mon to Fri ", "weekdays 9am-5pm ", "09:00-17:00 Sat and Sun "} {
			if w, mistake := parseWindow(times + zone); w != nil || !strings.Contains(mistake, want) {
				t.Errorf("%q = %v, %q; want a mistake with %q", times+zone, w, mistake, want)
			}
		}
	}
	if _, mistake := parseWindow("Mon 9-5 Etc/GMT+2"); !strings.Contains(mistake, "24-hour") {
		t.Errorf("mistake = %q, want one about the hours", mistake)
	}
}

func TestMisleadingZoneGetsAWarning(t *testing.T) {
	for zone, want := range map[string]string{
		"EST": "America/New_York", "MST": "America/Denver", "GMT": "Europe/London", "Etc/Greenwich": "Europe/London", "GMT+0": "Europe/London",
		"Etc/GMT+2": "means UTC-02:00", "Etc/GMT-10": "means UTC+10:00",
		"UTC": "", "Etc/UTC": "", "CET": "", "HST": "", "EST5EDT": "", "America/Phoenix": "", "America/Panama": "",
	} {
		w, _ := parseWindow("Mon " + zone)
		if got := w.zoneWarning(); w.zone.String() != zone || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s is read as %s with the warning %q, want %q", zone, w.zone, got, want)
		}
	}
	withSite(t, "- {lock: job, succeeds-every: 1m, during: daily EST}", func(s *site) {
		time.Sleep(time.Hour)
		s.want(CauseNotRun, "EST has no daylight saving time")
	})
}
