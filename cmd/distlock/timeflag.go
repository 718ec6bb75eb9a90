package main

import (
	"errors"
	"time"
)

// timeFlag is a point in time; see parseTime.
type timeFlag struct {
	text string // "" if the flag is not set
	time time.Time
}

// Set implements pflag.Value.
func (f *timeFlag) Set(text string) (err error) {
	f.text = text
	f.time, err = parseTime(text, time.Now())
	return err
}

// String implements pflag.Value.
func (f *timeFlag) String() string { return f.text }

// Type implements pflag.Value.
func (f *timeFlag) Type() string { return "time" }

// continuesIn reports whether the flag is a date, and arg is the time that the shell split off.
func (f timeFlag) continuesIn(arg string) bool {
	_, err := parseTime(f.text+" "+arg, time.Now())
	return err == nil
}

// parseTime parses a duration before now, a date with an optional time, or a time of day. Times
// without an offset are in now's location.
func parseTime(text string, now time.Time) (time.Time, error) {
	var ago lifetimeFlag
	if ago.Set(text) == nil && ago >= 0 {
		return now.Add(-time.Duration(ago)), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return t, nil
		}
	}
	for _, layout := range []string{time.TimeOnly, "15:04"} {
		if clock, err := time.Parse(layout, text); err == nil {
			return mostRecent(clock, now), nil
		}
	}
	return time.Time{}, errors.New("use a time such as 90m or 2d (ago), 03:12, '2026-12-26 03:12' or 2026-12-26T03:12:05Z")
}

// mostRecent returns the last instant up to now that had clock's time of day. A change to or from
// daylight saving time skips or repeats an hour, so it also tries the adjacent hours.
func mostRecent(clock, now time.Time) time.Time {
	for day := now.Day(); ; day-- {
		guess := time.Date(now.Year(), now.Month(), day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), now.Location())
		for _, t := range []time.Time{guess.Add(time.Hour), guess, guess.Add(-time.Hour)} {
			if t.Hour() == clock.Hour() && t.Minute() == clock.Minute() && !t.After(now) {
				return t
			}
		}
	}
}

// localTime formats a time so that parseTime accepts it.
func localTime(t time.Time) string { return t.Local().Format(time.DateTime) }
