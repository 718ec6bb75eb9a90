package auth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
)

func mustClose(t testing.TB, a *Audit) {
	t.Helper()
	if err := a.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// readEvents parses an audit file.
func readEvents(t testing.TB, path string) (list []Event) {
	t.Helper()
	for line := range strings.Lines(readFile(t, path)) {
		var e Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		list = append(list, e)
	}
	return list
}

func TestAudit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	clock := clockwork.NewFakeClockAt(start)
	want := []Event{
		{Time: start, Principal: "cert:alice", Verb: "force", Name: "a\nb <&>\u009b2J", Outcome: Done, From: "10.0.0.1:77", Note: "ticket"},
		{Time: start.Add(-time.Second), Principal: "token:ci", Verb: "force", Lease: 7, Outcome: Failed, Reason: "NOT_LEADER"},
		{Time: start, Principal: "cert:ops", Verb: "admin", Member: "n2", Outcome: Allowed},
		{Time: start, Principal: Anonymous, Verb: "acquire", Name: "x", Outcome: Denied, Reason: "no role"},
	}
	for range 2 { // the second run appends
		a, err := OpenAudit(path, clock, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range want {
			if e.Time.Equal(start) {
				e.Time = time.Time{}
			}
			a.Record(e)
		}
		mustClose(t, a)
		mustClose(t, a)
		a.Record(want[0]) // ignored after Close
		if err := a.Reopen(); err != nil || a.Failures() != 0 {
			t.Error(err, a.Failures())
		}
	}
	if got := readEvents(t, path); !reflect.DeepEqual(got, append(want, want...)) {
		t.Errorf("%+v", got)
	}
	line, _, _ := strings.Cut(readFile(t, path), "\n")
	if line != `{"time":"2026-12-01T00:00:00Z","principal":"cert:alice","verb":"force","name":"a\nb <&>\u009b2J","outcome":"done","from":"10.0.0.1:77","note":"ticket"}` {
		t.Error(line)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Error(info.Mode(), err)
	}
	if _, err := OpenAudit(filepath.Dir(path), clock, zap.NewNop()); err == nil || !strings.Contains(err.Error(), filepath.Dir(path)) {
		t.Error(err)
	}
	var none *Audit
	none.Record(want[0])
	if err := errors.Join(none.Reopen(), none.Close(t.Context())); err != nil || none.Failures() != 0 {
		t.Error(err)
	}
}

// TestAuditTruncatesLongFields checks that a line stays short regardless of what a caller
// sends or its certificate contains.
func TestAuditTruncatesLongFields(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	a, err := OpenAudit(path, clockwork.NewFakeClockAt(start), zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("é", 1<<19)
	a.Record(Event{Principal: long, Name: long, Member: long, Outcome: Denied, Reason: long, From: long, Note: long})
	mustClose(t, a)
	if e := readEvents(t, path)[0]; len(readFile(t, path)) > 13_000 || !strings.HasPrefix(e.Name, "éé") || !strings.HasSuffix(e.Name, "é…") {
		t.Errorf("a line of %d bytes, with the name %.20q", len(readFile(t, path)), e.Name)
	}
}

// TestAuditFallsBackToLogger checks that without a file, events are logged with the same fields.
func TestAuditFallsBackToLogger(t *testing.T) {
	core, logs := observer.New(zapcore.InfoLevel)
	a, err := OpenAudit("", clockwork.NewFakeClockAt(start), zap.New(core))
	if err != nil {
		t.Fatal(err)
	}
	e := Event{
		Time: start, Principal: "p", Verb: "v", Name: "n", Names: []string{"n", "o"}, Lease: 7, Member: "m", Outcome: "o", Reason: "r", From: "f", Note: "x",
		ReasonGiven: "g", LeftOut: 3,
	}
	a.Record(e)
	mustClose(t, a)
	text, err := json.Marshal(e)
	if err != nil {
		t.Fatal(err)
	}
	var want map[string]any
	if err := json.Unmarshal(text, &want); err != nil {
		t.Fatal(err)
	}
	if logs.Len() != 1 || logs.All()[0].Message != "audit" {
		t.Fatalf("%v", logs.All())
	}
	got := logs.All()[0].ContextMap()
	got["time"] = got["at"] // the logger adds its own time field
	delete(got, "at")
	for key, value := range want {
		if key != "time" && fmt.Sprint(got[key]) != fmt.Sprint(value) {
			t.Errorf("%s: %v, want %v", key, got[key], value)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestReopen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit")
		a, err := OpenAudit(path, clockwork.NewFakeClockAt(start), zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		first, second := Event{Time: start, Principal: "first"}, Event{Time: start, Principal: "second"}
		a.Record(first)
		synctest.Wait()
		if err := os.Rename(path, path+".1"); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second call may come before the writer picks up the first file
			if err := a.Reopen(); err != nil {
				t.Fatal(err)
			}
		}
		a.Record(second)
		synctest.Wait()
		// A failed Reopen keeps the previous file.
		if err := os.Rename(path, path+".2"); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := a.Reopen(); err == nil {
			t.Error("a directory was opened")
		}
		a.Record(first)
		mustClose(t, a)
		for file, want := range map[string][]Event{path + ".1": {first}, path + ".2": {second, first}} {
			if got := readEvents(t, file); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %v", file, got)
			}
		}
	})
}

// TestAuditTerminatesPartialLine checks that the next event starts on a new line after a
// crash left a partial one, both on open and on Reopen.
func TestAuditTerminatesPartialLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, torn := filepath.Join(t.TempDir(), "audit"), `{"time":"2026-`
		writeFile(t, path, torn)
		a, err := OpenAudit(path, clockwork.NewFakeClockAt(start), zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		want := torn + "\n" + `{"time":"2026-12-01T00:00:00Z","principal":"p","outcome":""}` + "\n"
		check := func() {
			t.Helper()
			a.Record(Event{Principal: "p"})
			synctest.Wait()
			if got := readFile(t, path); got != want {
				t.Errorf("%q", got)
			}
		}
		check()
		writeFile(t, path, torn)
		if err := a.Reopen(); err != nil {
			t.Fatal(err)
		}
		check()
		mustClose(t, a)
	})
}

// TestAuditSummarizesDenials checks that a retry loop writes two lines per window, which keep who, what and how many.
func TestAuditSummarizesDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit")
		a, err := OpenAudit(path, clockwork.NewRealClock(), zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		first := Event{Principal: "eve", Verb: "acquire", Name: "a", Outcome: Denied, Reason: "PERMISSION_DENIED", From: "10.0.0.1:0"}
		other, done := first, Event{Principal: "eve", Verb: "force", Outcome: Done}
		other.Name = "b"
		loop := func() {
			for port := range 100 {
				e := first
				e.From = fmt.Sprint("10.0.0.1:", port)
				a.Record(e)
				time.Sleep(summaryWindow / 200)
			}
		}
		loop()
		a.Record(other)
		a.Record(done)
		a.Record(done)
		time.Sleep(summaryWindow) // the timer ends this window, and Reopen and Close the next two
		loop()
		if err := a.Reopen(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		loop()
		mustClose(t, a)

		summary := first
		summary.From, summary.LeftOut = "10.0.0.1", 99
		got := readEvents(t, path)
		for i := range got {
			got[i].Time = time.Time{}
		}
		if want := []Event{first, other, done, done, summary, first, summary, first, summary}; !reflect.DeepEqual(got, want) || a.Failures() != 0 {
			t.Errorf("lines = %+v with %d failures, want %+v", got, a.Failures(), want)
		}
	})
}

func TestTallyMergesVaryingDenials(t *testing.T) {
	var tally tally
	lines := 0
	for i := range 1000 {
		if tally.admit(Event{Principal: "eve", Verb: "acquire", Name: "orders/" + string(rune('à'+i%30)), Outcome: Denied, From: fmt.Sprintf("h%d:1", i)}) {
			lines++
		}
	}
	want := Event{Principal: "eve", Verb: "acquire", Name: "orders/…", Outcome: Denied, From: "h…", LeftOut: 1000 - maxDenialKinds}
	if got := *tally.summaries[len(tally.summaries)-1]; lines != maxDenialKinds || !reflect.DeepEqual(got, want) {
		t.Errorf("%d lines and the summary %+v, want %d and %+v", lines, got, maxDenialKinds, want)
	}
	if !tally.admit(Event{Principal: "bob", Outcome: Denied}) {
		t.Error("another principal's first denial got no line")
	}
}

func TestTallyIgnoresTheTimeInAReason(t *testing.T) {
	const reason = "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time 12:00:0"
	var tally tally
	for second := range 10 {
		tally.admit(Event{Outcome: Denied, Reason: fmt.Sprint(reason, second)})
	}
	if got := tally.summaries; len(got) != 1 || got[0].Reason != reason+"…" || got[0].LeftOut != 9 {
		t.Errorf("%d summaries, first %+v; want one for 9 denials", len(got), got[0])
	}
}

func TestTallyIsBounded(t *testing.T) {
	var tally tally
	total := 0
	for i := range 3 * maxSummaries {
		if tally.admit(Event{Principal: fmt.Sprint(i), Outcome: Denied}) {
			total++
		}
	}
	for _, e := range tally.summaries {
		total += e.LeftOut
	}
	if len(tally.summaries) != maxSummaries+1 || total != 3*maxSummaries {
		t.Errorf("%d summaries account for %d denials, want %d and %d", len(tally.summaries), total, maxSummaries+1, 3*maxSummaries)
	}
}

// sink is a writer with injectable failures.
type sink struct {
	text  strings.Builder
	write func(p []byte) (int, error) // nil means success
}

func (s *sink) Write(p []byte) (n int, err error) {
	n = len(p)
	if s.write != nil {
		n, err = s.write(p)
	}
	s.text.Write(p[:n])
	return n, err
}

// TestAuditSurvivesFailingSink checks that lost events are counted, that warnings are
// rate-limited, and that a partial line does not corrupt the next one.
func TestAuditSurvivesFailingSink(t *testing.T) {
	core, logs := observer.New(zapcore.WarnLevel)
	clock := clockwork.NewFakeClockAt(start)
	a := newAudit("", clock, zap.New(core))
	s := &sink{}
	a.sink = s
	full := errors.New("no space")
	step := func(fails func(p []byte) (int, error), failures int64, warnings int) {
		t.Helper()
		s.write = fails
		a.Record(Event{Principal: "p"})
		a.writeBatch(<-a.queue)
		a.warn()
		if a.Failures() != failures || logs.Len() != warnings {
			t.Errorf("%d failures, %d warnings, want %d, %d", a.Failures(), logs.Len(), failures, warnings)
		}
	}
	none := func([]byte) (int, error) { return 0, full }
	step(nil, 0, 0)
	step(none, 1, 1)
	step(func(p []byte) (int, error) { return 5, full }, 2, 1)
	step(none, 3, 1)
	step(nil, 3, 1)
	clock.Advance(auditWarning)
	step(nil, 3, 2)
	step(nil, 3, 2)
	step(none, 4, 2)
	if got := logs.All()[0].ContextMap(); got["why"] != "no space" || got["events"] != int64(1) {
		t.Error(got)
	}
	if got := logs.All()[1].ContextMap(); got["events"] != int64(2) || got["in all"] != int64(3) {
		t.Error(got)
	}
	whole := 0
	for line := range strings.Lines(s.text.String()) {
		if json.Valid([]byte(line)) {
			whole++
		} else if line != "{\"tim\n" {
			t.Errorf("%q", line)
		}
	}
	if whole != 4 {
		t.Errorf("%d whole lines:\n%s", whole, &s.text)
	}
}

// TestAuditFullDiskLeavesWholeLines checks that a partially written line is truncated.
func TestAuditFullDiskLeavesWholeLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	file, err := openAuditFile(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	a := newAudit(path, clockwork.NewFakeClockAt(start), zap.NewNop())
	s := &sink{}
	a.file, a.sink = file, s
	write := func(room int) {
		s.write = func(p []byte) (int, error) {
			if len(p) <= room {
				return file.Write(p)
			}
			n, _ := file.Write(p[:room])
			return n, errors.New("no space")
		}
		for _, principal := range []string{"a", "b"} {
			a.Record(Event{Principal: principal})
		}
		a.writeBatch(<-a.queue)
	}
	write(1000)
	line := len(readFile(t, path)) / 2
	for _, room := range []int{5, line, line + 5} { // within the first line, between the two, and within the second
		write(room)
		if got := len(readEvents(t, path)); !strings.HasSuffix(readFile(t, path), "\n") {
			t.Errorf("room for %d bytes: half a line after %d", room, got)
		}
	}
	write(1000)
	if got := readEvents(t, path); len(got) != 6 || a.Failures() != 4 {
		t.Errorf("%d lines, %d failures", len(got), a.Failures())
	}
}

// TestRecordNeverBlocks checks that with a blocked sink, events that overflow the queue are
// summarized and Close gives up.
func TestRecordNeverBlocks(t *testing.T) {
	a := newAudit("", clockwork.NewFakeClockAt(start), zap.NewNop())
	stuck, free := make(chan struct{}), make(chan struct{})
	s := &sink{write: func(p []byte) (int, error) {
		select {
		case stuck <- struct{}{}:
		case <-free:
		}
		<-free
		return len(p), nil
	}}
	a.sink = s
	go a.write()
	a.Record(Event{Principal: "p"})
	<-stuck
	for i := range auditQueue + 6 {
		a.Record(Event{Principal: "p", Verb: "force", Lease: uint64(i + 1), Names: []string{"a"}, Outcome: Done, Note: "ops", ReasonGiven: "leak"})
	}
	a.Record(Event{Principal: "p", Verb: "force", Name: "b", Outcome: Done})
	if n := a.Failures(); n != 7 {
		t.Errorf("%d failures", n)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Close(ended); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	close(free)
	mustClose(t, a)
	if n := strings.Count(s.text.String(), "\n"); n != auditQueue+3 {
		t.Errorf("%d lines", n)
	}
	for _, want := range []string{
		`"principal":"p","verb":"force","outcome":"done","note":"ops","reasonGiven":"leak","leftOut":6}`,
		`"principal":"p","verb":"force","name":"b","outcome":"done","leftOut":1}`,
	} {
		if !strings.Contains(s.text.String(), want) {
			t.Errorf("no summary has %s", want)
		}
	}
}
