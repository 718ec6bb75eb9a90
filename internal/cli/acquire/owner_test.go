package acquire

import (
	"testing"

	"github.com/distlock/distlock/client"
)

func TestDefaultOwnerIncludesCIJob(t *testing.T) {
	for name, x := range map[string]struct {
		env         map[string]string
		owner, want string
	}{
		"no CI":        {want: processOwner()},
		"GitLab":       {env: map[string]string{"CI_JOB_ID": "41"}, want: processOwner() + ":41"},
		"Buildkite":    {env: map[string]string{"BUILDKITE_JOB_ID": "e44f-9784"}, want: processOwner() + ":e44f-9784"},
		"GitHub":       {env: map[string]string{"GITHUB_RUN_ID": "41", "GITHUB_RUN_ATTEMPT": "2"}, want: processOwner() + ":41.2"},
		"chosen owner": {env: map[string]string{"CI_JOB_ID": "41"}, owner: "v1", want: "v1"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, variable := range []string{"CI_JOB_ID", "BUILDKITE_JOB_ID", "GITHUB_RUN_ID", "GITHUB_RUN_ATTEMPT"} {
				t.Setenv(variable, x.env[variable])
			}
			request := Request{Owner: x.owner}
			request.AddJobToDefaultOwner()
			if got := request.EffectiveOwner(); got != x.want {
				t.Errorf("owner = %q, want %q", got, x.want)
			}
		})
	}
}

func TestIsOrdinaryWaiter(t *testing.T) {
	for name, x := range map[string]struct {
		waiters []client.Waiter
		want    bool
	}{
		"not queued":           {[]client.Waiter{{Owner: "v2"}}, false},
		"behind a replacement": {[]client.Waiter{{Owner: "v2", Replacing: true}, {Owner: "v1"}}, true},
		"ahead of a namesake":  {[]client.Waiter{{Owner: "v1", Replacing: true}, {Owner: "v1"}}, false},
	} {
		request := Request{Owner: "v1"}
		if got := request.IsOrdinaryWaiter(client.LockInfo{Waiters: x.waiters}); got != x.want {
			t.Errorf("%s: IsOrdinaryWaiter = %t, want %t", name, got, x.want)
		}
	}
}
