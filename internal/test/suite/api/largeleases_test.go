package api

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestListingStopsSelectingLargeLeases uses entries that are small in wire format, so that their memory ends the page.
func TestListingStopsSelectingLargeLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases = 170
		r := rig.Start(t)
		req := &pb.AcquireRequest{Mode: pb.Mode_MODE_SHARED, Ttl: rig.Span(time.Minute)}
		for i := range 64 {
			req.Names = append(req.Names, fmt.Sprint(i))
		}
		for range leases {
			if _, err := r.Locks().Acquire(rig.Soon(t), req); err != nil {
				t.Fatal(err)
			}
		}
		first, err := r.Leases().List(rig.Soon(t), &pb.ListLeasesRequest{PageSize: 1000})
		if err != nil || first.GetNextPageToken() == "" {
			t.Fatalf("the first page has %d leases, error %v; want a second page", len(first.GetLeases()), err)
		}
		second, err := r.Leases().List(rig.Soon(t), &pb.ListLeasesRequest{PageSize: 1000, PageToken: first.GetNextPageToken()})
		if got := len(first.GetLeases()) + len(second.GetLeases()); err != nil || got != leases || second.GetNextPageToken() != "" {
			t.Errorf("two pages have %d leases, error %v; want all %d", got, err, leases)
		}
	})
}
