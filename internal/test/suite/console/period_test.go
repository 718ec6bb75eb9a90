package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// TestTimelinePeriod selects a preset and a custom period, which the URL keeps across a reload.
func TestTimelinePeriod(t *testing.T) {
	const h = time.Hour
	f := serveFakeHistory(t, serve(t).ready(), []fakeEntry{
		{"old", 0, 100 * h, 99 * h, nil}, {"night", 0, 7 * h, 5 * h, object{"cause": "expired"}}, {"recent", 0, h / 2, h / 4, nil},
	})
	p := openPage(t, f.node, "#/lock/job")
	set := func(field, value string) {
		t.Helper()
		p.waitFor(fmt.Sprintf("(e => e && (e.value = %q, e.dispatchEvent(new Event('change'))))(document.querySelector('.period [name=%s]'))", value, field))
	}
	local := func(ago time.Duration) string { return fakeNow.Add(-ago).Format("2006-01-02T15:04") }
	p.waitForAll(".owner", "night,recent")
	set("period", "1h")
	p.waitForAll(".owner", "recent")
	set("period", "7d")
	p.waitForAll(".owner", "old,night,recent")
	p.waitForText("distlock lock history job --since 7d")
	p.goTo("#/lock/job?since=1h")
	p.waitFor("document.querySelector('.period select')?.value === '1h'")
	p.goTo("#/lock/job?since=7d")
	p.waitForAll(".owner", "old,night,recent")

	set("period", "custom")
	set("until", local(6*h))
	p.waitForAll(".owner", "old,night")
	set("since", local(h))
	p.waitForText("The period must not end before it starts.")
	set("since", local(8*h))
	p.do(chromedp.Reload())
	p.waitForAll(".owner", "night")
	p.waitFor(fmt.Sprintf("document.querySelector('[name=until]')?.value === %q && !document.querySelector('.entry .lost')", local(6*h)))

	p.goTo("#/lock/job?since=nonsense&until=1")
	p.waitForText("Holds and waits in the last 24h.")
}

// TestTimelineOfWorstMoment checks that the blamed hold is selected and has its own row, although twelve other hosts have longer bars.
// The number of waits is the server's, and not that of the bars.
func TestTimelineOfWorstMoment(t *testing.T) {
	const m = time.Minute
	var entries []fakeEntry
	for i := range 12 {
		entries = append(entries, fakeEntry{fmt.Sprint("web-", i), 20 * m, 8 * m, 7 * m, nil})
	}
	entries = append(entries, fakeEntry{"audit-x7k2p:1", 0, 10 * m, 8 * m, nil})
	blamedToken := len(entries)
	f := serveFakeHistory(t, serve(t).ready(), entries, object{"since": fakeNow.Add(-10 * m), "until": fakeNow, "counted": 5})
	at := func(ago time.Duration) string { return fakeNow.Add(-ago).UTC().Format(time.RFC3339) }
	n := f.intercept(map[string]http.HandlerFunc{"/v1/locks/contention": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", fakeNow.UTC().Format(http.TimeFormat))
		json.NewEncoder(w).Encode(object{"rows": []object{{"name": "jobs", "waits": 7}, {"name": "job", "waits": 2400}}})
	}})
	p := openPage(t, n, fmt.Sprintf("#/lock/job?since=%s&until=%s&token=%d", at(10*m), at(8*m), blamedToken))
	p.waitForText("audit-x7k2p:1 held the lock for 2m, and 2,400 requests waited")
	p.assertTrue("document.querySelector('.details').textContent.startsWith('audit-x7k2p:1')")
	p.assertTrue("[...document.querySelectorAll('.owner')].some(e => e.textContent === 'audit-x7k2p')")
	p.assertTrue("/too busy to list/.test(document.body.innerText) && !/gap/i.test(document.querySelector('.timeline').innerText)")
	p.checkAccessibility("the worst moment")
}

// TestTimelineOfSlowHistory checks that a page that has ended early is not taken for a full one.
func TestTimelineOfSlowHistory(t *testing.T) {
	n := serve(t).ready().intercept(map[string]http.HandlerFunc{"/v1/locks/history": func(w http.ResponseWriter, r *http.Request) {
		page := object{"entries": []object{}, "gaps": []object{}, "since": fakeNow, "nextPageToken": "next", "searchedTo": "job"}
		if r.FormValue("pageToken") == "next" {
			page = object{"entries": []object{fakeEntry{owner: "alice", granted: time.Minute}.json(1)}, "gaps": []object{}, "since": fakeNow}
		}
		json.NewEncoder(w).Encode(page)
	}})
	openPage(t, n, "#/lock/job").bars("^alice")
}

// TestEqualFieldsSelectOneInstant starts from a period with milliseconds, as a link to a worst moment has.
func TestEqualFieldsSelectOneInstant(t *testing.T) {
	f := serveFakeHistory(t, serve(t).ready(), []fakeEntry{{owner: "alice", granted: time.Hour}})
	at := func(ago time.Duration) string {
		return fakeNow.Truncate(time.Second).Add(400*time.Millisecond - ago).UTC().Format(time.RFC3339Nano)
	}
	const copyField = `(({elements}) => {
		elements.%[1]s.value = elements.%[2]s.value;
		return elements.%[1]s.dispatchEvent(new Event('change'));
	})(document.querySelector('.period'))`
	for edited, other := range map[string]string{"since": "until", "until": "since"} {
		p := openPage(t, f.node, "#/lock/job?since="+at(2*time.Minute)+"&until="+at(time.Minute))
		p.waitForText("Holds and waits since ")
		p.waitFor(fmt.Sprintf(copyField, edited, other))
		p.waitForText("Holds and waits at ")
	}
}

func TestPeriodWithTypedOffset(t *testing.T) {
	p := openPage(t, serve(t, "--data-dir", t.TempDir()).ready(), "#/cluster")
	const script = `import('./console/period.js').then(({Period}) => new Period(Object.fromEntries(new URLSearchParams('since=%s'))).since)`
	for typed, want := range map[string]string{
		"2025-03-12T09:00:00+01:00":   "2025-03-12T08:00:00Z",
		"2025-03-12T09:00:00.5+01:00": "2025-03-12T08:00:00.500Z",
		"2025-03-12T09:00+05:30":      "2025-03-12T03:30:00Z",
		"2025-03-12T09:00:00-01:00":   "2025-03-12T10:00:00Z",
		"2025-03-12 09:00Z":           "2025-03-12T09:00:00Z",
	} {
		if got := get(p, chromedp.Evaluate[string](fmt.Sprintf(script, typed), chromedp.EvalAwaitPromise)); got != want {
			t.Errorf("since=%s selects %s, want %s", typed, got, want)
		}
	}
}

func TestPeriodOfOneInstant(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.runJob("job", "earlier", true)
	n.hold("job", "alice")
	n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
	at := time.Now().Add(time.Millisecond).UTC().Format(time.RFC3339Nano) // the page drops fractions of a millisecond
	p := openPage(t, n, "#/lock/job?since="+at+"&until="+at)
	p.waitForAll(".owner", "alice,bob")
	p.waitForText("Holds and waits at ")
	p.goTo("#/overview?since=" + at + "&until=" + at)
	p.waitForText("1 hold and 1 wait at ")
	p.waitForAll(".profile td.name", "job")
}
