package expect

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Window is the part of each week that counts toward a limit.
type Window struct {
	days     [7]bool // by time.Weekday: the days on which it opens
	from, to int     // minutes since midnight; it closes on the next day unless to is greater
	zone     *time.Location
}

const (
	minutesPerDay = 24 * 60
	clockSyntax   = `(\d{1,2})(?:[:.](\d\d))? ?(am|pm)?`
)

var (
	rangeSign  = regexp.MustCompile(` ?(-|–|—|\.\.) ?| to `)
	listSign   = regexp.MustCompile(` and |[ ,]+`)
	hoursRange = regexp.MustCompile(`(?:^|[ ,])` + clockSyntax + `-` + clockSyntax + `(?:$|[ ,])`)
	dayAliases = map[string]string{"weekdays": "mon-fri", "weekends": "sat-sun", "weekend": "sat-sun", "daily": "mon-sun"}
)

// parseWindow reads days, hours and a zone in any order, as in "Mon-Fri 08:00-18:00 Europe/Berlin". It needs days or hours, and the default zone is UTC.
// Otherwise it returns nil, and what is wrong.
func parseWindow(text string) (w *Window, mistake string) {
	w = &Window{to: minutesPerDay}
	words := strings.Fields(text)
	for i, word := range words {
		zone := loadZone(strings.Trim(word, "(),"))
		if zone == nil {
			continue
		}
		if w.zone != nil {
			return nil, fmt.Sprintf("it has two time zones: remove %s or %s", w.zone, zone)
		}
		w.zone, words[i] = zone, "," // so that its neighbors do not form a range
	}
	w.zone = cmp.Or(w.zone, time.UTC)
	text = strings.Join(words, " ")
	if mistake = w.setTimes(text); mistake != "" {
		return nil, cmp.Or(zoneMistake(text), mistake)
	}
	return w, ""
}

// setTimes reads the days and the hours. It returns what is wrong, or "".
func (w *Window) setTimes(text string) (mistake string) {
	const wrongShape = "write days, a single range of hours with its start and end, or both"
	text = strings.Trim(rangeSign.ReplaceAllString(strings.ToLower(text), "-"), ", ")
	if hours := hoursRange.FindStringSubmatch(text); hours != nil {
		before, after, _ := strings.Cut(text, hours[0])
		if before != "" && after != "" {
			return wrongShape
		}
		days := strings.Trim(before+after, ", ")
		isLikeCron := days == "" && !strings.ContainsAny(hours[0], ":.m") // "1-5"
		if isLikeCron || !w.setHours(hours[1:4], hours[4:7]) {
			return "write the hours as HH:MM-HH:MM on a 24-hour clock"
		}
		text = cmp.Or(days, "daily")
	}
	for _, days := range listSign.Split(text, -1) {
		if !w.addDays(cmp.Or(dayAliases[days], days)) {
			return wrongShape
		}
	}
	return ""
}

// setHours takes the groups of clockSyntax for both ends. It rejects hours that may mean the afternoon, as in "1-5pm" and "9:00-5:00".
func (w *Window) setHours(from, to []string) bool {
	w.from, w.to = parseClock(from), parseClock(to)
	if w.from < 0 || w.from == minutesPerDay || w.to < 0 || w.from == w.to {
		return false
	}
	if hasHalf := from[2] != ""; hasHalf || to[2] != "" {
		return hasHalf && to[2] != ""
	}
	endsInAfternoon := w.to < w.from && w.from < 13*60 && len(to[0]) == 1
	return !endsInAfternoon
}

// parseClock returns the minutes since midnight for the groups of clockSyntax, or -1.
func parseClock(parts []string) int {
	hour, _ := strconv.Atoi(parts[0])
	minute, _ := strconv.Atoi(parts[1]) // 0 if it is absent
	if half := parts[2]; half != "" {
		if hour < 1 || hour > 12 {
			return -1
		}
		if hour %= 12; half == "pm" {
			hour += 12
		}
	}
	if minute >= 60 || hour*60+minute > minutesPerDay {
		return -1
	}
	return hour*60 + minute
}

// addDays adds a day, or a range of days that may span the weekend.
func (w *Window) addDays(text string) bool {
	firstName, lastName, isRange := strings.Cut(text, "-")
	if !isRange {
		lastName = firstName
	}
	first, last := parseDay(firstName), parseDay(lastName)
	if first < 0 || last < 0 {
		return false
	}
	for day := first; day != last; day = (day + 1) % 7 {
		w.days[day] = true
	}
	w.days[last] = true
	return true
}

// parseDay accepts at least two letters of a day's name or its plural. It returns -1 for anything else.
func parseDay(text string) time.Weekday {
	for day := time.Sunday; day <= time.Saturday; day++ {
		if len(text) >= 2 && strings.HasPrefix(strings.ToLower(day.String())+"s", text) {
			return day
		}
	}
	return -1
}

// String returns the window in one spelling, which names the zone.
func (w *Window) String() string {
	var ranges []string
	week := slices.Concat(w.days[time.Monday:], w.days[:time.Monday])
	name := func(i int) string { return time.Weekday((i + 1) % 7).String()[:3] }
	for i := 0; i < len(week); i++ {
		if !week[i] {
			continue
		}
		first := i
		for i+1 < len(week) && week[i+1] {
			i++
		}
		ranges = append(ranges, strings.Join(slices.Compact([]string{name(first), name(i)}), "-"))
	}
	text := strings.Join(ranges, ",")
	if w.from != 0 || w.to != minutesPerDay {
		text += fmt.Sprintf(" %02d:%02d-%02d:%02d", w.from/60, w.from%60, w.to/60, w.to%60)
	}
	return text + " " + w.zone.String()
}

// exceeds reports whether more than limit has passed inside the window since a stamp. A nil window is always open.
func (w *Window) exceeds(stamp int64, now time.Time, limit time.Duration) bool {
	if w == nil {
		return age(stamp, now) > limit
	}
	year, month, firstDay := time.Unix(0, stamp).In(w.zone).Date()
	at := func(day, minute int) time.Time { return time.Date(year, month, day, 0, minute, 0, 0, w.zone) }
	closing := w.to
	if w.to < w.from {
		closing += minutesPerDay
	}
	for day := firstDay - 1; limit >= 0 && at(day, w.from).Before(now); day++ {
		if weekday := at(day, minutesPerDay/2).Weekday(); w.days[weekday] { // at noon, because some zones skip midnight
			begin, end := max(at(day, w.from).UnixNano(), stamp), min(at(day, closing).UnixNano(), now.UnixNano())
			limit -= time.Duration(max(end-begin, 0))
		}
	}
	return limit < 0
}
