package cmdline

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // the container image has no zone files

	"github.com/distlock/distlock/internal/duration"
)

// LocalZone returns the user's time zone. Use it instead of time.Local, which silently means UTC
// if Go cannot read TZ.
var LocalZone = sync.OnceValue(func() *time.Location {
	tz := os.Getenv("TZ")
	if tz == "" {
		return time.Local
	}
	zone, ok := LoadZone(tz)
	if !ok {
		Notify("TZ=%q is not a known time zone, so local times are in UTC; use a name such as Europe/Berlin", tz)
		return time.UTC
	}
	return zone
})

// LoadZone reads a value of TZ: a zone's name, the path of a zone file, or a POSIX rule.
func LoadZone(tz string) (*time.Location, bool) {
	tz = strings.TrimPrefix(tz, ":")
	if filepath.IsAbs(tz) {
		data, _ := os.ReadFile(tz) // missing data is invalid too
		zone, err := time.LoadLocationFromTZData(tz, data)
		return zone, err == nil
	}
	if zone, err := time.LoadLocation(tz); err == nil {
		return zone, true
	}
	return posixZone(tz)
}

var posixRuleStart = regexp.MustCompile(`^([A-Za-z]{3,}|<[-+\w]{3,}>)[-+]?\d`)

// posixZone reads a rule such as JST-9 or CET-1CEST,M3.5.0,M10.5.0/3. Go evaluates such rules only
// in the footer of a zone file (RFC 8536), so posixZone wraps the rule in one. The file's only
// other content is a zone without a name, which Go uses if the rule is invalid.
func posixZone(rule string) (*time.Location, bool) {
	header := "TZif2" + strings.Repeat("\x00", 15+4*4) + "\x00\x00\x00\x01" + "\x00\x00\x00\x01"
	block := header + strings.Repeat("\x00", 6+1)
	zone, err := time.LoadLocationFromTZData(rule, []byte(block+block+"\n"+rule+"\n"))
	if err != nil || !posixRuleStart.MatchString(rule) {
		return nil, false
	}
	name, _ := time.Now().In(zone).Zone()
	return zone, name != ""
}

// Local returns t in the user's time zone.
func Local(t time.Time) time.Time { return t.In(LocalZone()) }

// LocalTime formats a time with its zone, so that parseTime accepts it.
func LocalTime(t time.Time) string { return Local(t).Format(time.DateTime + " MST") }

// EventTime formats a time of day with its offset, as one word.
func EventTime(t time.Time) string { return Local(t).Format("15:04:05.000Z07:00") }

// The functions below take a wall time, which is a clock reading stored as a time in UTC.

// withOffsetOf returns the instant of a wall time under the offset that zone has at near.
func withOffsetOf(wall, near time.Time, zone *time.Location) time.Time {
	_, offset := near.In(zone).Zone()
	return wall.Add(-time.Duration(offset) * time.Second).In(zone)
}

// instantsOf returns the instants at which zone's clocks show a wall time, oldest first. When the
// offset changes, some wall times have none or two.
func instantsOf(wall time.Time, zone *time.Location) (instants []time.Time) {
	for _, near := range []time.Time{wall.Add(-duration.Day), wall.Add(duration.Day)} {
		t := withOffsetOf(wall, near, zone)
		if withOffsetOf(wall, t, zone).Equal(t) && !slices.ContainsFunc(instants, t.Equal) {
			instants = append(instants, t)
		}
	}
	return instants
}

// firstInstantOf returns when zone's clocks first show a wall time, or would have if they had not
// skipped it.
func firstInstantOf(wall time.Time, zone *time.Location) time.Time {
	if instants := instantsOf(wall, zone); len(instants) > 0 {
		return instants[0]
	}
	return withOffsetOf(wall, wall.Add(-duration.Day), zone)
}
