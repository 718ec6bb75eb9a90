package expect

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

var (
	utcOffset = regexp.MustCompile(`(?i)(utc|gmt)[+−-]\d[\d:]*|\+ ?\d[\d:]*| [−-]\d[\d:]*$`)
	zoneWord  = regexp.MustCompile(`\pL[\pL_/]+|Z`)
)

// loadZone returns nil for an unknown name, and for the local zone, which may differ between the members.
func loadZone(name string) *time.Location {
	if strings.EqualFold(name, "UTC") {
		return time.UTC
	}
	zone, err := time.LoadLocation(name)
	if err != nil || zone == time.Local || name == "localtime" {
		return nil
	}
	return zone
}

// zoneMistake names the part of a rejected window that may be meant as a time zone, or returns "". The text must have no valid zone.
func zoneMistake(text string) string {
	const advice = "name the zone by its region, such as America/New_York or America/Los_Angeles"
	if offset := utcOffset.FindString(text); offset != "" {
		return fmt.Sprintf("%.50q is an offset, which cannot follow daylight saving time: %s", strings.TrimSpace(offset), advice)
	}
	for _, word := range zoneWord.FindAllString(text, -1) {
		lower := strings.ToLower(word)
		isKnown := parseDay(lower) >= 0 || dayAliases[lower] != "" || slices.Contains([]string{"am", "pm", "to", "and"}, lower)
		if !isKnown {
			return fmt.Sprintf("%.50q is not a time zone or a day: %s, in exact case and without abbreviation", word, advice)
		}
	}
	return ""
}

// zoneWarning says why the window's zone is probably not the intended one, or returns "". w may be nil.
// The other abbreviations that load, such as CET and HST, match their regions' clocks all year.
func (w *Window) zoneWarning() string {
	if w == nil {
		return ""
	}
	const noSummer = "the time zone %s has no daylight saving time: write %s, or %s for the same offset all year"
	name := strings.ToUpper(path.Base(w.zone.String()))
	switch name {
	case "EST":
		return fmt.Sprintf(noSummer, w.zone, "America/New_York", "America/Panama")
	case "MST":
		return fmt.Sprintf(noSummer, w.zone, "America/Denver", "America/Phoenix")
	case "GMT", "GMT0", "GMT+0", "GMT-0", "GREENWICH":
		return fmt.Sprintf(noSummer, w.zone, "Europe/London", "UTC")
	}
	if strings.HasPrefix(name, "GMT") {
		return fmt.Sprintf("the time zone %s means UTC%s, with the opposite sign, and has no daylight saving time: name a region, such as Europe/Berlin",
			w.zone, time.Unix(0, 0).In(w.zone).Format("-07:00"))
	}
	return ""
}
