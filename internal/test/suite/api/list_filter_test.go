package api

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestListFilters lists a few locks among more names than the server examines at a time.
func TestListFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		for first := 0; first < 2500; first += 50 {
			var names []string
			for i := range 50 {
				names = append(names, fmt.Sprintf("a/%04d", first+i))
			}
			holdAs(g, t, "token:op", names...)
		}
		holdAs(g, t, "token:op", "a-secret/x", "a/0001/x", "a/2499/x", "b/secret/x")
		for _, name := range []string{"a-secret/x", "a/0007", "a/0007", "a/2499/x", "b/secret/x"} {
			go g.Locks().Acquire(op, &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Hour), WaitForever: true})
		}
		shared := &pb.AcquireRequest{Names: []string{"c"}, Ttl: rig.Span(time.Hour), Mode: pb.Mode_MODE_SHARED, Metadata: map[string]string{"value": ""}}
		if _, err := g.Locks().Acquire(op, shared); err != nil {
			t.Fatal(err)
		}
		go g.Locks().Acquire(op, &pb.AcquireRequest{Names: []string{"c", "d"}, Ttl: rig.Span(time.Hour), WaitForever: true})
		synctest.Wait()
		if _, err := g.Locks().List(op, &pb.ListRequest{Mode: "Shared"}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("List with an unknown mode = %v, want InvalidArgument", err)
		}
		for _, c := range []struct {
			caller context.Context
			req    *pb.ListRequest
			want   string
		}{
			{op, &pb.ListRequest{Waiting: true}, "a-secret/x a/0007 a/2499/x b/secret/x c d"},
			{op, &pb.ListRequest{Mode: "shared"}, "c"},
			{op, &pb.ListRequest{Mode: "free"}, "d"},
			{op, &pb.ListRequest{Mode: "exclusive", Waiting: true}, "a-secret/x a/0007 a/2499/x b/secret/x"},
			{op, &pb.ListRequest{MetadataKey: "value"}, "c"},
			{ann, &pb.ListRequest{MetadataKey: "value"}, ""},
			{op, &pb.ListRequest{Waiting: true, Prefix: "a/", Contains: "/x"}, "a/2499/x"},
			{op, &pb.ListRequest{Contains: "/x"}, "a-secret/x a/0001/x a/2499/x b/secret/x"},
			{op, &pb.ListRequest{Contains: "none"}, ""},
			{ann, &pb.ListRequest{Waiting: true, PageSize: 1}, "a/0007 a/2499/x"},
			{ann, &pb.ListRequest{Contains: "/x", PageSize: 1}, "a/0001/x a/2499/x"},
		} {
			var got []string
			for more := true; more; more = c.req.PageToken != "" {
				page, err := g.Locks().List(c.caller, c.req)
				if err != nil {
					t.Fatal(err)
				}
				for _, k := range page.GetLocks() {
					got = append(got, k.GetName())
				}
				c.req.PageToken = page.GetNextPageToken()
				if token, _ := base64.RawURLEncoding.DecodeString(c.req.PageToken); c.caller == ann && strings.Contains(string(token), "secret") {
					t.Errorf("the page token %q names an unreadable lock", token)
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("List(%v) = %.200q, want %q", c.req, strings.Join(got, " "), c.want)
			}
		}
	})
}

// TestLeaseFilters finds a few leases in one call, among more than the server examines at a time.
func TestLeaseFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		grant := func(caller context.Context, owner string) {
			if _, err := g.Leases().Grant(caller, &pb.GrantRequest{Ttl: rig.Span(time.Hour), Owner: owner}); err != nil {
				t.Fatal(err)
			}
		}
		grant(op, "rare")
		for range 2100 {
			grant(op, "common")
		}
		grant(ann, "rare")
		for _, c := range []struct {
			caller context.Context
			req    *pb.ListLeasesRequest
			want   string
		}{
			{op, &pb.ListLeasesRequest{Owner: "rare"}, "token:op token:ann"},
			{op, &pb.ListLeasesRequest{Principal: "token:ann"}, "token:ann"},
			{op, &pb.ListLeasesRequest{Owner: "common", Principal: "token:ann"}, ""},
			{ann, &pb.ListLeasesRequest{Owner: "rare"}, "token:ann"},
			{ann, &pb.ListLeasesRequest{Owner: "rare", Principal: "token:op"}, ""},
		} {
			page, err := g.Leases().List(c.caller, c.req)
			var got []string
			for _, l := range page.GetLeases() {
				got = append(got, l.GetPrincipal())
			}
			if err != nil || strings.Join(got, " ") != c.want || page.GetNextPageToken() != "" {
				t.Errorf("List(%v) = %.200q, next page %q, %v; want only %q", c.req, got, page.GetNextPageToken(), err, c.want)
			}
		}
	})
}

// TestLeasePagesRevealNoHiddenLease lists as a team that may read only its own prefix.
func TestLeasePagesRevealNoHiddenLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "bob")
		ann, bob := g.As(t, "token:ann"), g.As(t, "token:bob")
		acquire := func(caller context.Context, name, owner string) uint64 {
			r, err := g.Locks().Acquire(caller, &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Hour), Owner: owner})
			if err != nil {
				t.Fatal(err)
			}
			return r.GetHold().GetLeaseId()
		}
		acquire(bob, "b/1", "secret")
		visible := []uint64{acquire(bob, "a/1", "secret"), acquire(ann, "a/2", "ann")}
		stream := rig.Multiplex(t, bob, g.Conn)
		for range 17 { // more than one call scans
			ops := make([]*pb.Operation, 1000)
			for i := range ops {
				ops[i] = &pb.Operation{Id: uint64(i + 1), Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: rig.Span(time.Hour), Owner: "secret"}}}
			}
			stream.SendAll(ops...)
			stream.Receive(len(ops))
		}
		visible = append(visible, acquire(ann, "a/3", "ann"))

		list := func(req *pb.ListLeasesRequest) (ids []uint64, tokens []string) {
			for {
				page, err := g.Leases().List(ann, req)
				if err != nil {
					t.Fatal(err)
				}
				for _, l := range page.GetLeases() {
					ids = append(ids, l.GetLeaseId())
				}
				if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
					return ids, tokens
				}
				tokens = append(tokens, req.PageToken)
				text, _ := base64.RawURLEncoding.DecodeString(req.PageToken)
				if id, _ := strconv.ParseUint(string(text), 10, 64); id%1024 != 0 && !slices.Contains(ids, id) {
					t.Fatalf("List(%v) reveals the hidden lease %d", req, id)
				}
			}
		}
		for size := range int32(3) {
			if ids, _ := list(&pb.ListLeasesRequest{PageSize: size}); !slices.Equal(ids, visible) {
				t.Errorf("pages of %d = %v, want %v", size, ids, visible)
			}
		}
		ids, tokens := list(&pb.ListLeasesRequest{Owner: "secret"})
		_, control := list(&pb.ListLeasesRequest{Owner: "nobody"})
		if !slices.Equal(ids, visible[:1]) || !slices.Equal(tokens, control) {
			t.Errorf("an owner of hidden leases yields %v and the tokens %q, want %v and %q as for any other", ids, tokens, visible[:1], control)
		}
	})
}
