package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/proto/reason"
)

// checkIssuers reports each member's JWT issuers, and whether the members agree on them.
func (r *Report) checkIssuers(servers map[string]*Server) {
	trusted := byMember{}
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		health := servers[node].Health
		if health == nil {
			continue
		}
		var list []string
		for _, i := range health.Issuers {
			r.checkIssuer(node, i)
			list = append(list, fmt.Sprintf("%s (%s for %s)", i.Name, i.URL, i.Audience))
		}
		slices.Sort(list)
		trusted[node] = strings.Join(list, " and ")
	}
	if list, ok := trusted.same(); !ok {
		r.add(Wrong, Cluster, "issuers", "upgrade all members and give them the same --issuers file, because clients may connect to any of them",
			"the members trust different issuers: %s", list)
	}
}

func (r *Report) checkIssuer(node string, i client.Issuer) {
	switch {
	case i.Keys == 0 && i.Trouble == "":
		r.add(Hint, node, "issuers", "try again in a moment", "it is still fetching the keys of issuer %s", i.Name)
	case i.Keys == 0:
		r.add(Wrong, node, "issuers", "fix the error, or set keys to a JWKS file; until then it accepts no tokens from that issuer",
			"it has no keys for issuer %s: %s", i.Name, i.Trouble)
	case i.Trouble != "":
		r.add(Hint, node, "issuers", "fix the error before you restart it, because it keeps the keys only in memory",
			"it cannot refresh the keys of issuer %s: %s", i.Name, i.Trouble)
	default:
		r.add(Fine, node, "issuers", "", "%s (%s), signing keys: %d", i.Name, i.URL, i.Keys)
	}
}

// missingKeys notices that a server lacks the key for the caller's JWT. The client retries that
// error until its deadline, and then reports only a timeout.
type missingKeys struct{ message atomic.Pointer[string] }

func (m *missingKeys) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
	call grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	err := call(ctx, method, req, reply, conn, opts...)
	failure := status.Convert(err)
	for _, detail := range failure.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetReason() == reason.IssuerUnavailable {
			m.message.Store(new(failure.Message()))
		}
	}
	return err
}

// classify returns the trouble behind a call's error, and its cause.
func (m *missingKeys) classify(err error) (Trouble, string) {
	trouble := classifyCallError(err)
	if message := m.message.Load(); trouble == Silent && message != nil {
		return NoIssuerKeys, *message
	}
	return trouble, rootCause(err)
}
