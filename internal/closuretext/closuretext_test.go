package closuretext

import (
	"strconv"
	"testing"
	"time"
)

func TestWording(t *testing.T) {
	until := time.Date(2030, 1, 2, 9, 0, 0, 0, time.UTC)
	terminal := Style{Time: func(t time.Time) string { return t.Format("15:04") }, Duration: time.Duration.String}
	quoted := Style{Name: strconv.Quote, Text: strconv.Quote}
	cracked := Closure{Slot: "pixel7", By: "dana", Principal: "token:ops", Reason: "cracked", Until: until}
	minHold := Closure{MinHold: true, By: "cron", Until: until, Remaining: time.Minute}
	for _, test := range []struct{ got, want string }{
		{terminal.Phrase(cracked), "slot pixel7 closed by dana (token:ops) until 09:00 (cracked)"},
		{terminal.Phrase(Closure{Principal: "anonymous", Until: until}), "closed until 09:00"},
		{terminal.Phrase(Closure{By: "token:alice", Principal: "token:alice", Until: until}), "closed by token:alice until 09:00"},
		{terminal.Phrase(minHold), "closed for another 1m0s by the minimum hold time of the grant to cron"},
		{quoted.Phrase(cracked), `slot "pixel7" closed by "dana (token:ops)" until 2030-01-02T09:00:00Z ("cracked")`},
		{quoted.Phrase(Closure{MinHold: true, Until: until}), "closed until 2030-01-02T09:00:00Z (minimum hold time)"},
		{Message().Sentence("phones", cracked), `slot "pixel7" of lock "phones" is closed by dana (token:ops) until 2030-01-02T09:00:00Z ("cracked")`},
	} {
		if test.got != test.want {
			t.Errorf("text = %q, want %q", test.got, test.want)
		}
	}
}
