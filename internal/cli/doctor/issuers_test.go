package doctor

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/proto/reason"
)

func TestIssuerFindings(t *testing.T) {
	good := client.Issuer{Name: "k8s", URL: "https://a", Audience: "distlock", Keys: 1}
	for name, c := range map[string]struct {
		change func(*client.Issuer) // for n2
		want   []Result             // about n1, n2 and the cluster
	}{
		"the same":         {func(*client.Issuer) {}, []Result{Fine, Fine}},
		"an outage":        {func(i *client.Issuer) { i.Trouble = "503" }, []Result{Fine, Hint}},
		"no keys":          {func(i *client.Issuer) { i.Keys, i.Trouble = 0, "503" }, []Result{Fine, Wrong}},
		"another audience": {func(i *client.Issuer) { i.Audience = "b" }, []Result{Fine, Fine, Wrong}},
	} {
		other := good
		c.change(&other)
		var r Report
		r.checkIssuers(map[string]*Server{
			"n1": {Health: &client.Health{Issuers: []client.Issuer{good}}}, "n2": {Health: &client.Health{Issuers: []client.Issuer{other}}}, "n3": {},
		})
		if !slices.EqualFunc(r.Findings, c.want, func(f Finding, want Result) bool { return f.Result == want }) {
			t.Errorf("%s: findings = %+v, want %v", name, r.Findings, c.want)
		}
	}
}

func TestServerWithoutKeysIsNotSilent(t *testing.T) {
	var keys missingKeys
	keys.intercept(t.Context(), "", nil, nil, nil, func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
		failure, _ := status.New(codes.Unavailable, "no key yet").WithDetails(&errdetails.ErrorInfo{Reason: reason.IssuerUnavailable})
		return failure.Err()
	})
	if trouble, why := keys.classify(context.DeadlineExceeded); trouble != NoIssuerKeys || why != "no key yet" {
		t.Errorf("trouble = %q (%s), want %q with the server's message", trouble, why, NoIssuerKeys)
	}
}
