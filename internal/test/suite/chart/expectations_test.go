//go:build helm

package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/server/expect"
)

const (
	oneExpectation   = "expectations: [{lock: jobs/report, succeeds-every: 26h}]\n"
	expectationsFile = "ConfigMap/locks-expectations data.expectations.yaml"
)

func TestExpectationsRestartNoPod(t *testing.T) {
	without, with := render(t, chart, ""), render(t, chart, oneExpectation)
	for _, object := range []string{"StatefulSet/locks", "Job"} {
		if with[object] != without[object] {
			t.Errorf("the first expectation changes the %s from\n%s\nto\n%s", object, without[object], with[object])
		}
	}
	with.check(t, fields{
		container + "env.2":                    "name:DISTLOCK_EXPECTATIONS value:/etc/distlock/expectations/expectations.yaml",
		container + "volumeMounts.2.mountPath": "/etc/distlock/expectations",
		container + "volumeMounts.2.subPath":   "", // the kubelet never updates such a mount
		pod + "volumes.1.configMap.name":       "locks-expectations",
	})
	render(t, chart, "settings: {expectations: own.yaml}").check(t, fields{expectationsFile: "", container + "env.2": "", pod + "volumes.1": ""})
}

func TestServerReadsTheExpectations(t *testing.T) {
	for values, want := range map[string]string{
		"": "",
		`expectations:
- {lock: "a: <b> #c", succeeds-every: 7d12h, runs-at-most: 1.5h}
- {lock: "123", vacant-at-most: 90s}
- {prefix: "123", refused-at-most: 0.5%}`: "a: <b> #c succeeds every 7d12h, runs at most 1h30m;123 vacant at most 1m30s;123 refused at most 0.5%;",
		`expectations:
- {lock: a, succeeds-every: 1w1d, during: Mon-Fri, never-fails: true}
- {prefix: a, waits-at-most: 1m}
- {group: a, vacant-at-most: 2m}`: "a succeeds every 8d during Mon-Fri UTC, never fails;a waits at most 1m;a vacant at most 2m;",
	} {
		file := filepath.Join(t.TempDir(), "expectations.yaml")
		must(t, os.WriteFile(file, []byte(render(t, chart, values)[expectationsFile]), 0o600))
		list, err := expect.Load(file)
		got := ""
		for _, e := range list {
			got += e.Name + " " + e.Rules() + ";"
		}
		if err != nil || got != want {
			t.Errorf("the server reads %q as %q, %v; want %q", values, got, err, want)
		}
	}
}

// TestInvalidExpectationsAreRejected covers what the server would reject, and names that would never match.
func TestInvalidExpectationsAreRejected(t *testing.T) {
	for list, want := range map[string]string{
		"[{lock: a, succeed-every: 1h}]":                             "'succeed-every' not allowed",
		"[{lock: 7, runs-at-most: 1h}]":                              "got number, want string",
		"[{lock: a}]":                                                "expectations[0] must have either lock or prefix or group, and a rule",
		"[{lock: a, prefix: b, refused-at-most: 5%}]":                "must have either lock or prefix",
		"[{lock: '', runs-at-most: 1h}]":                             "1 to 512 bytes",
		"[{prefix: a/*/b, refused-at-most: 5%}]":                     "without a *",
		"[{lock: a/, refused-at-most: 5%}]":                          "looks like a prefix",
		"[{lock: a, runs-at-most: 1h}, {lock: a, runs-at-most: 2h}]": `expectations[1] repeats "a"`,
		"[{prefix: a, succeeds-every: 1h}]":                          "write lock instead of prefix",
		"[{group: a, waits-at-most: 1h}]":                            "does not apply to a group",
		"[{lock: a, never-fails: false}]":                            "and a rule",
		"[{lock: a, never-fails: true, during: Mon}]":                "during needs succeeds-every",
		"[{lock: a, succeeds-every: 26}]":                            "succeeds-every must be a duration such as 90s, 26h or 8d, got 26",
		"[{lock: a, vacant-at-most: 500ms}]":                         "must be a duration",
		"[{lock: a, refused-at-most: 100%}]":                         "must be a percentage",
		"[{lock: a, runs-at-most: 1h}]\nsettings: {expectations: a}": "settings.expectations conflicts",
	} {
		if _, err := template(chart, "locks", "expectations: "+list); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want %q", list, err, want)
		}
	}
}
