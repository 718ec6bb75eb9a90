package main

import (
	"testing"
	"time"
)

func TestStormTableShowsTheWorstRound(t *testing.T) {
	quick := stormRound{Holders: 820, Newcomers: 800, Joined: 800, Took: 12 * time.Second, Needed: 11 * time.Second}
	slow := stormRound{Holders: 820, Newcomers: 800, Joined: 800, Took: 14 * time.Second, Needed: 13 * time.Second}
	lossy := stormRound{Holders: 25, Lost: 3, Newcomers: 800, Joined: 5, Took: time.Second, Elections: 2}
	r := stormReport{About: "a test", Systems: []string{"a", "b"}, Rows: []stormRow{
		{Title: "cold", Rounds: [][]stormRound{{quick, slow, quick}, {slow, lossy}}},
		{Title: "restart", Rounds: [][]stormRound{{{Holders: 900}}, {{Holders: 900}, {Holders: 900, Lost: 900, IsDown: true}}}},
	}}
	want := "a test:\n\n| | a | b |\n|---|---|---|\n" +
		"| cold | none lost; all joined in 14.0 s, where the CPU needs 13.0 s | 3 of 25 lost; 2 elections; 5 joined in 36 s |\n" +
		"| restart | none lost | 900 of 900 lost; still down after a minute |\n"
	if got := r.table(); got != want {
		t.Errorf("table =\n%s\nwant\n%s", got, want)
	}
}
