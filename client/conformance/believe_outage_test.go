//go:build full && unix

package conformance

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/test/kit/explore"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// stretch is the factor by which holds last longer in this round, so that they can span an outage.
func (r *round) stretch() float64 {
	if r.hasOutages {
		return 4
	}
	return 1
}

// causeOutages causes each kind of outage once, in random order. Holds survive a stopped server and
// lost responses. Refused renewals let them expire, so the other client can take over.
func (r *round) causeOutages(server *faultyServer) {
	rng := r.random("outages")
	outages := []func(*faultyServer, time.Duration){r.stopServer, r.delayRenewals, r.stallAndRefuseRenewals}
	for _, i := range rng.Perm(len(outages)) {
		time.Sleep(ttls(rng, 1, 2))
		outages[i](server, ttls(rng, 1, 2.5))
		if rng.IntN(2) == 0 {
			continue
		}
		// The outage pauses for about one renewal, whose response arrives just before the client's timeout.
		r.renewalDelay.Store(int64(ttls(rng, 0.25, 0.33)))
		time.Sleep(ttls(rng, 0.03, 0.1))
		r.renewalDelay.Store(0)
		r.refuseRenewals(server, ttls(rng, 0.5, 1.5))
	}
}

func (r *round) stopServer(server *faultyServer, length time.Duration) {
	server.stop()
	time.Sleep(length)
	r.inject(server, "restart")
	server.direct.ResetConnectBackoff()
}

// delayRenewals lets renewals reach the server, but delays their responses past the client's timeout.
func (r *round) delayRenewals(_ *faultyServer, length time.Duration) {
	r.renewalDelay.Store(int64(roundTTL))
	time.Sleep(length)
	r.renewalDelay.Store(0)
}

// stallAndRefuseRenewals stalls the last successful renewals until their leases have expired, so
// their responses reach locks that are in doubt and may have a successor.
func (r *round) stallAndRefuseRenewals(server *faultyServer, length time.Duration) {
	r.renewalStall.Store(int64(roundTTL * 3 / 2))
	time.Sleep(roundTTL / 3)
	r.renewalStall.Store(0)
	r.refuseRenewals(server, max(length, roundTTL*3/2))
}

func (r *round) refuseRenewals(server *faultyServer, length time.Duration) {
	r.inject(server, "refuse", "keep_alive")
	time.Sleep(length)
	r.inject(server, "mend")
}

func (r *round) inject(server *faultyServer, fault string, args ...string) {
	if err := server.do(fault, args...); err != nil {
		r.t.Errorf("server %s: %v", fault, err)
	}
}

// stallRenewals delays some renewals inside the client, after their response has arrived, as a paused
// process would. The network cannot deliver so old a response, because the call times out first.
// It affects only unary calls.
func (r *round) stallRenewals(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := call(ctx, method, req, resp, conn, opts...)
	if err != nil || method != pb.LeaseService_KeepAlive_FullMethodName {
		return err
	}
	rng := r.random("stall", r.now())
	if stall := r.renewalStall.Load(); stall != 0 {
		time.Sleep(time.Duration(stall))
	} else if !r.isCalm() && rng.IntN(3) == 0 {
		time.Sleep(ttls(rng, 0.5, 2.5))
	}
	return nil
}

// checkDoubtCoverage fails unless some locks were held again after doubt, and others were in doubt
// while they had a successor. A random seed may lack either.
func (r *round) checkDoubtCoverage() {
	var resumed, ended, succeeded int
	for _, b := range r.history.beliefs {
		if b.resumedUntil > 0 {
			resumed++
		}
		if end, ok := r.history.ends[b.token]; ok && end.seen < b.doubtedAt {
			ended++
		}
		if granted, ok := r.history.successors[b.token]; ok && granted < b.doubtedAt {
			succeeded++
		}
	}
	r.t.Logf("locks in doubt: %d were held again, %d had ended, and %d of those had a successor", resumed, ended, succeeded)
	if !explore.Long() && min(resumed, succeeded) == 0 {
		r.t.Error("the round is vacuous: it needs a lock that is held again, and one that is in doubt while it has a successor")
	}
}
