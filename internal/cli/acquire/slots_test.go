package acquire

import (
	"strings"
	"testing"
)

func TestLikelySlotMistake(t *testing.T) {
	for list, want := range map[string]string{
		"4":           "use --limit 4 for 4 numbered slots",
		"0-3":         "write the range as 0,1,2,3",
		"6,0..2":      "write the range as 0,1,2",
		"gpu0-gpu2":   "write the range as gpu0,gpu1,gpu2",
		"gpu[08-10]":  "write the range as gpu08,gpu09,gpu10",
		"cuda:{0..1}": "write the range as cuda:0,cuda:1",
		"8000-8999":   "write the range as 8000,8001,...,8999",
		"gpu0 gpu1":   "separate names with commas, as in --slots gpu0,gpu1",
		"0 1 2":       "separate names with commas, as in --slots 0,1,2",
		"a; b":        "separate names with commas, as in --slots a,b",
		"gpu{0,1}":    "list each name, because patterns are not expanded",
		"/dev/tty*":   "list each name, because patterns are not expanded",

		"0": "", "2,3": "", "gpu0": "", "emulator-5554": "", "us-east-1": "", "rack1-2,rack1-3": "", "Pixel 7,Pixel 8": "", "[::1]:80": "",
		"Pixel 7": "", "Galaxy S23 Ultra": "", "A100 80GB": "", "left arm": "",
	} {
		_, got, _ := strings.Cut(likelySlotMistake(strings.Split(list, ",")), "one slot; ")
		if got != want {
			t.Errorf("advice for %q = %q, want %q", list, got, want)
		}
	}
}
