package transport

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
)

func TestCompareSettings(t *testing.T) {
	member := func(id, digest, ttl string) lease.Member {
		return lease.Member{ID: id, Version: "new", Policy: "p", Settings: map[string]lease.Setting{"tokens": {Digest: digest}, "max-ttl": {Value: ttl}}}
	}
	newer := member("n3", "secret-a", "1h")
	newer.Settings["future"] = lease.Setting{Value: "on"}
	for name, c := range map[string]struct {
		third    lease.Member
		compared int
		want     []string
	}{
		"equal":                     {member("n3", "secret-a", "1h"), 3, nil},
		"down":                      {lease.Member{ID: "n3"}, 2, nil},
		"older":                     {lease.Member{ID: "n3", Version: "old", Policy: "p"}, 2, nil},
		"newer":                     {newer, 3, nil},
		"older, and with no policy": {lease.Member{ID: "n3", Version: "old"}, 2, []string{"policy [n1 n2]=p [n3]=none"}},
		"different":                 {member("n3", "secret-b", "2h"), 3, []string{"max-ttl [n1 n2]=1h [n3]=2h", "tokens [n1 n2]= [n3]="}},
	} {
		result := CompareSettings([]lease.Member{member("n1", "secret-a", "1h"), member("n2", "secret-a", "1h"), c.third})
		var got []string
		for _, d := range result.GetDifferences() {
			text := d.GetName()
			for _, v := range d.GetVariants() {
				text += fmt.Sprintf(" %v=%s", v.GetMembers(), v.GetValue())
			}
			got = append(got, text)
		}
		if !slices.Equal(got, c.want) || len(result.GetCompared()) != c.compared {
			t.Errorf("%s: differences = %q among %v, want %q among %d members", name, got, result.GetCompared(), c.want, c.compared)
		}
		if wire, err := proto.Marshal(result); err != nil || strings.Contains(string(wire), "secret") {
			t.Errorf("%s: response = %q, %v, want no digest in it", name, wire, err)
		}
	}
}

func TestOnlyAdministratorsSeeDifferingGroups(t *testing.T) {
	policy, err := auth.Parse([]byte(`bindings: [{role: operator, principals: ["token:op"]}]`))
	if err != nil {
		t.Fatal(err)
	}
	for principal, want := range map[string]bool{"token:op": true, auth.Anonymous: false} {
		settings := CompareSettings([]lease.Member{
			{ID: "n1", Settings: map[string]lease.Setting{"metrics-groups": {Value: "merger/"}}},
			{ID: "n2", Settings: map[string]lease.Setting{"metrics-groups": {Value: "none"}}},
		})
		(&caller{rights: policy.Of(principal)}).redactSettings(settings)
		if got := strings.Contains(settings.String(), "merger/"); got != want || len(settings.GetDifferences()) != 1 {
			t.Errorf("%s sees %v; want one difference, with the prefix: %v", principal, settings, want)
		}
	}
}
