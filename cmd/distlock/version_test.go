package main

import "testing"

func TestCommitInVersion(t *testing.T) {
	for version, want := range map[string]string{
		"v0.0.0-20270105080400-0123456789ab":         "0123456789ab",
		"v1.2.4-0.20270105080400-0123456789ab+dirty": "0123456789ab",
		"v1.2.3-rc.1": "",
		"dev":         "",
	} {
		if got := commitInVersion(version); got != want {
			t.Errorf("commit in %q = %q, want %q", version, got, want)
		}
	}
}
