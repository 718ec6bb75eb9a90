package doctor

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

var now = time.Date(2027, 1, 10, 0, 0, 0, 0, time.UTC)

// healthyReport returns the probe results for a healthy three-member cluster.
func healthyReport() *Report {
	r := &Report{}
	var members []client.Member
	for i := 1; i <= 3; i++ {
		id := fmt.Sprintf("n%d", i)
		members = append(members, client.Member{
			ID: id, ClientAddress: id + ".example:50051", PeerAddress: id + ".example:50052", Role: "voter", Leader: i == 1, Healthy: true,
			AppliedIndex: 100, Version: "v1.0.0", Policy: "abc",
		})
	}
	settings := &client.SettingsComparison{Compared: []string{"n1", "n2", "n3"}}
	for _, m := range members {
		shown := func(names ...string) *Shown {
			return &Shown{Names: names, Issuer: "ca", From: now.AddDate(0, -6, 0), Ends: now.AddDate(0, 6, 0), leaf: &x509.Certificate{DNSNames: names}}
		}
		r.Servers = append(r.Servers, &Server{
			Address: m.ClientAddress, Endpoint: true, Hosts: []string{"10.0.0." + m.ID[1:]}, Nodes: []string{m.ID}, Took: "1ms",
			Shown:  shown(m.ID + ".example"),
			Status: &client.Status{NodeID: m.ID, ClusterID: "c", Leader: "n1", Term: 7, Version: "v1.0.0", Members: slices.Clone(members), Settings: settings},
			Health: &client.Health{
				NodeID: m.ID, Time: now, Digest: "d", DigestIndex: 100, DigestBegun: 1,
				Usage: []client.Usage{{Of: "leases", Used: 1, Most: 100}, {Of: "files", Used: 50, Most: 100}},
				Disk:  &client.Disk{FreeBytes: 50 << 30, TotalBytes: 100 << 30, SyncMedian: time.Millisecond, SyncP99: 3 * time.Millisecond, Syncs: 1000},
			},
		})
	}
	r.updateMembers()
	return r
}

// cut makes members report that they cannot reach another.
func cut(r *Report, to int, from ...int) {
	for _, i := range from {
		m := &r.Servers[i].Status.Members[to]
		*m = client.Member{ID: m.ID, PeerAddress: m.PeerAddress, Role: m.Role, Leader: m.Leader, Trouble: "timed out"}
	}
	r.updateMembers()
}

func stop(r *Report, i int, trouble Trouble) {
	r.Servers[i] = &Server{Address: r.Servers[i].Address, Endpoint: true, Trouble: trouble, Why: "connection refused"}
}

func setPeerCertificate(r *Report, from, ends time.Time) {
	r.Servers[0].Health.Certificates = []client.ShownCertificate{{To: "members", From: from, Ends: ends}}
}

func setRefused(r *Report, reason string, ago time.Duration) {
	r.Servers[0].Health.RefusedPrincipals = []client.Refusals{
		{Count: 3, Since: now.Add(-2 * ago), LastAt: now.Add(-ago), Reason: reason, Name: "a", Owner: "app1", Principal: "token:batch"},
	}
}

func setCap(r *Report, used, refused uint64) {
	owners := []client.OwnerUsage{{Owner: "leaky", Used: used}}
	r.Servers[0].Health.Caps = []client.CapReached{{Principal: "token:batch", Cap: "max-leases", Used: used, Most: 5, Owners: owners, Refused: refused}}
	setRefused(r, "RESOURCE_EXHAUSTED", time.Second)
}

var n3IsDown = []client.Verdict{{Kind: "member", Name: "n3", Cause: "down", Reason: "the leader has not reached it for 1m"}}

// TestDiagnose checks that each fault produces the expected findings and no others.
func TestDiagnose(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*Report)
		want  []string // the result, subject and check, followed by part of the message
	}{
		"nothing": {func(*Report) {}, nil},
		"a member that is down": {func(r *Report) {
			stop(r, 2, Unreachable)
			cut(r, 2, 0, 1)
		}, []string{"wrong n3 clients cannot reach n3.example:50051: connection refused; n1 and n2 cannot reach it either"}},
		"a member that is down, and not among the endpoints": {func(r *Report) {
			r.Servers = r.Servers[:2]
			cut(r, 2, 0, 1)
		}, []string{"wrong n3 peers n1 and n2 cannot reach n3 at n3.example:50052: timed out"}},
		"followers that cannot reach the leader": {func(r *Report) { cut(r, 0, 1, 2) },
			[]string{"wrong n1 peers n2 and n3 cannot reach n1 at n1.example:50052: timed out"}},
		"a firewall that stops only new connections": {func(r *Report) { r.Servers[2].Status.Members[1].Trouble = "timed out" },
			[]string{"wrong n2 peers n3 cannot reach n2"}},
		"a member that cannot dial": {func(r *Report) {
			cut(r, 0, 2)
			cut(r, 1, 2)
		}, []string{"wrong n3 peers n3 cannot reach n1 and n2: timed out"}},
		"an isolated member": {func(r *Report) {
			r.Servers[2].Status.Leader = ""
			r.Servers[0].Status.Settings.Compared = []string{"n1", "n2"}
			cut(r, 0, 2)
			cut(r, 1, 2)
			cut(r, 2, 0, 1)
		}, []string{"wrong n3 peers n1 and n2 cannot reach n3 at n3.example:50052: timed out; n3 cannot reach n1 and n2"}},
		"a principal at its cap": {func(r *Report) { setCap(r, 5, 3) }, []string{
			`wrong cluster caps token:batch has 5 of at most 5 leases, of which the owner "leaky" has 5`,
		}},
		"a principal that was at its cap": {func(r *Report) { setCap(r, 4, 3) }, []string{"hint cluster caps refused requests: 3"}},
		"a cap that refuses nothing":      {func(r *Report) { setCap(r, 5, 0) }, []string{"hint cluster caps 5 of at most 5"}},
		"a denied principal": {func(r *Report) { setRefused(r, "PERMISSION_DENIED", time.Hour) },
			[]string{"hint cluster refusals to app1 (token:batch), because the policy does not allow the request"}},
		"a principal that was denied long ago": {func(r *Report) { setRefused(r, "PERMISSION_DENIED", 2*time.Hour) }, nil},
		"a rate limit": {func(r *Report) { setRefused(r, "RESOURCE_EXHAUSTED", time.Second) }, []string{
			"hint cluster refusals a cap or limit",
		}},
		"a cap that has been raised": {func(r *Report) { setRefused(r, "RESOURCE_EXHAUSTED", 2*time.Minute) }, nil},
		"a token that a follower rejects": {func(r *Report) {
			r.Servers[2].Health.AuthFailures = []client.AuthFailures{{Reason: "TOKEN_UNKNOWN", Count: 30, LastFrom: "10.0.0.9:4711"}}
		}, []string{"hint n3 authentication because of an unknown or revoked token"}},
		"a standby that polls": {func(r *Report) {
			r.Servers[0].Health.RefusedLocks = []client.Refusals{{Name: "scheduler", LastMinute: 9000, Reason: "LOCK_HELD", Owner: "app1"}}
		}, nil},
		"a met expectation": {func(r *Report) { r.Verdicts = []client.Verdict{{Kind: "lock", Name: "a", Declared: true, Met: true}} }, nil},
		"an unmet expectation, and files that differ": {func(r *Report) {
			r.Verdicts = []client.Verdict{{Kind: "prefix", Name: "a/", Rules: "refused at most 5%", Declared: true, Cause: "refused", Reason: "why"}}
			setDifference(r, "expectations", "none", "")
		}, []string{`wrong cluster expectation prefix "a/" (refused at most 5%) is unmet: why`, "wrong cluster expectations none on n2, one file on n3"}},
		"a cause that a newer server has added": {func(r *Report) { r.Verdicts = []client.Verdict{{Declared: true, Cause: "new", Reason: "why"}} },
			[]string{"wrong cluster expectation why"}},
		"a lock that keeps expiring": {func(r *Report) {
			r.Verdicts = []client.Verdict{{Kind: "lock", Name: "a", Cause: "expiring", Reason: "why"}}
		},
			[]string{`hint cluster expiring lock "a": why`}},
		"a down member that only the leader reports": {func(r *Report) { r.Verdicts = n3IsDown }, []string{"wrong n3 member has not reached it"}},
		"a down member that the leader reports too": {func(r *Report) {
			stop(r, 2, Unreachable)
			cut(r, 2, 0, 1)
			r.Verdicts = n3IsDown
		}, []string{"wrong n3 clients cannot reach"}},
		"no right to the verdicts": {func(r *Report) { r.verdictsUnseen = Denied }, []string{"unseen cluster rights see the expectations"}},
		"no verdicts in time":      {func(r *Report) { r.verdictsUnseen = Silent }, []string{"unseen cluster expectation got no verdict"}},
		"a node that waits to be added": {func(r *Report) {
			r.Servers = append(r.Servers, &Server{Address: "n4.example:50051", Endpoint: true, Nodes: []string{"n4"}, Status: &client.Status{NodeID: "n4"}})
			r.updateMembers()
		}, []string{"wrong n4 member not a member of a cluster yet"}},
		"a member that is behind": {func(r *Report) { r.Members[1].Healthy, r.Members[1].AppliedIndex = false, 10 },
			[]string{"wrong n2 member 90 log entries behind"}},
		"only one member is reachable": {func(r *Report) {
			r.Servers[0] = &Server{Address: "n1.example:50051", Trouble: Unreachable, Why: "timed out"}
			r.Servers[1] = &Server{Address: "n2.example:50051", Trouble: Silent}
		}, []string{"hint n1 clients cannot reach n1.example:50051", "hint n2 clients get no response"}},
		"an unrelated server at an advertised address": {func(r *Report) {
			s := r.Servers[0]
			s.Endpoint, s.Status = false, &client.Status{NodeID: "n1", ClusterID: "x", Term: 99}
			s.disownUnlessIn(r.ClusterID)
			r.updateMembers()
		}, []string{"hint n1 clients another cluster responds there"}},
		"another policy":  {func(r *Report) { r.Members[2].Policy = "" }, []string{"wrong cluster policy n1 abc, n2 abc, n3 none"}},
		"another version": {func(r *Report) { r.Members[2].Version = "v1.1.0" }, []string{"hint cluster version n3 v1.1.0"}},
		"other tokens, seen past a server that is cut off": {func(r *Report) {
			r.Servers[0].Status.Settings = nil
			r.Servers[1].Status.Settings.Compared = []string{"n2", "n3"}
			setDifference(r, "tokens", "", "")
		}, []string{"wrong cluster tokens one file on n2, another on n3"}},
		"no client CA":  {func(r *Report) { setDifference(r, "tls-client-ca", "none", "") }, []string{"wrong cluster tls-client-ca none on n2, one file on n3"}},
		"another bound": {func(r *Report) { setDifference(r, "max-ttl", "1h", "2h") }, []string{"wrong cluster max-ttl 1h on n2, 2h on n3"}},
		"another limit": {func(r *Report) { setDifference(r, "max-locks", "1", "2") }, []string{"hint cluster max-locks 1 on n2, 2 on n3"}},
		"no leader": {func(r *Report) {
			for _, s := range r.Servers {
				s.Status.Leader = ""
			}
			r.updateMembers()
		}, []string{"wrong cluster leader there is no leader"}},
		"disks that have just become slow": {func(r *Report) { setSyncTimes(r, 60*time.Millisecond, 2*time.Millisecond, 400*time.Millisecond) }, []string{
			"hint n1 fsync a sync takes 60ms", "hint n3 fsync a sync takes 400ms", "hint cluster fsync slow disks: n1 60ms, n3 400ms per sync; other disks: n2 2ms",
		}},
		"fast disks": {func(r *Report) { setSyncTimes(r, time.Millisecond, 10*time.Millisecond, 0) }, nil},
		"a hung disk on a member that this machine cannot query": {func(r *Report) {
			r.Servers = r.Servers[:1]
			setSyncTimes(r, 0, 0, 12*time.Second)
		}, []string{"hint n3 fsync 12s", "wrong cluster fsync slow or hung disks: n3 12s"}},
		"two leaders":                  {func(r *Report) { r.Servers[2].Status.Leader = "n3" }, []string{"wrong cluster leader n1 n1, n2 n1, n3 n3"}},
		"another state":                {func(r *Report) { r.Servers[1].Health.Digest = "e" }, []string{"wrong cluster state n1 d, n2 e, n3 d"}},
		"digests at different indexes": {func(r *Report) { r.Servers[1].Health.Digest, r.Servers[1].Health.DigestIndex = "e", 99 }, nil},
		"another cluster":              {func(r *Report) { r.Servers[1].Status.ClusterID = "x" }, []string{"wrong cluster cluster n2.example:50051 x"}},
		"a full disk":                  {func(r *Report) { r.Servers[0].Health.Disk.FreeBytes = 500 << 20 }, []string{"wrong n1 disk 500 MiB of 100 GiB"}},
		"a nearly full disk": {func(r *Report) { r.Servers[0].Health.Disk.FreeBytes = 5 << 30 },
			[]string{"hint n1 disk 5 GiB of 100 GiB"}},
		"the HTTP port": {func(r *Report) {
			r.Servers = append(r.Servers, &Server{Address: "n1.example:50080", Endpoint: true, Trouble: OlderVersion, Why: "404"})
		}, []string{"wrong n1.example:50080 clients n1.example:50080 is not a distlock server: 404"}},
		"the peer port": {func(r *Report) {
			r.Servers = append(r.Servers, &Server{Address: "n1.example:50052", Endpoint: true, Trouble: NotHTTP2})
		}, []string{"wrong n1.example:50052 clients n1.example:50052 is the peer address of n1"}},
		"a member that hangs": {func(r *Report) {
			stop(r, 2, Silent)
			cut(r, 2, 0, 1)
		}, []string{"wrong n3 clients connections to n3.example:50051 are accepted but get no response; n1 and n2 cannot reach it either"}},
		"a disk that hangs": {func(r *Report) {
			r.Servers[0].Health.DiskTrouble = "the disk is stalled: a write has taken 3s so far"
			for _, s := range r.Servers {
				s.Status.Members = slices.Clone(s.Status.Members)
				s.Status.Members[0].Healthy, s.Status.Members[0].Version = false, ""
			}
			r.updateMembers()
		}, []string{"wrong n1 disk the disk is stalled: a write has taken 3s"}},
		"a member that reaches no other, because its disk hangs": {func(r *Report) {
			r.Servers[2].Health.DiskTrouble = "the disk is stalled: a write has taken 3s so far"
			r.Servers[2].Status.Leader = ""
			cut(r, 0, 2)
			cut(r, 1, 2)
		}, []string{"wrong n3 disk the disk is stalled"}},
		"a member that is behind, because its disk has failed": {func(r *Report) {
			r.Servers[1].Health.DiskTrouble = "the disk is not writable: input/output error"
			r.Members[1].Healthy, r.Members[1].AppliedIndex = false, 10
		}, []string{"wrong n2 disk the disk is not writable"}},
		"a history with missing events": {func(r *Report) {
			r.Servers[0].Status.History = &client.HistoryStatus{}
		}, []string{"hint n1 history not being recorded"}},
		"a slow disk":                       {func(r *Report) { r.Servers[0].Health.Disk.SyncP99 = 234567 * time.Microsecond }, []string{"hint n1 fsync 230ms"}},
		"too few syncs to call a disk slow": {func(r *Report) { r.Servers[0].Health.Disk.SyncP99, r.Servers[0].Health.Disk.Syncs = time.Second, 20 }, nil},
		"many leases":                       {func(r *Report) { r.Servers[0].Health.Usage[0].Used = 80 }, []string{"hint n1 limits 80 of at most 100 leases"}},
		"no more files":                     {func(r *Report) { r.Servers[0].Health.Usage[1].Used = 99 }, []string{"wrong n1 limits 99 of at most 100 files"}},
		"a clock that is ahead":             {func(r *Report) { r.Servers[0].ahead = 90 * time.Second }, []string{"hint n1 clock 1m30s ahead"}},
		"a clock that is behind":            {func(r *Report) { r.Servers[0].ahead = -90 * time.Second }, []string{"hint n1 clock 1m30s behind"}},
		"a certificate about to expire": {func(r *Report) { r.Servers[0].Shown.Ends = now.AddDate(0, 0, 3) },
			[]string{"wrong n1 certificate expires on 2027-01-13, in 3d0h; for n1.example, signed by ca"}},
		"a certificate that expires soon": {func(r *Report) { setPeerCertificate(r, now.AddDate(-1, 0, 0), now.AddDate(0, 0, 20)) },
			[]string{"hint n1 peer certificate in 20d0h"}},
		"a new short-lived certificate": {func(r *Report) { setPeerCertificate(r, now, now.Add(24*time.Hour)) }, []string{"hint n1 peer certificate in 24h0m"}},
		"an expired peer certificate": {func(r *Report) { setPeerCertificate(r, time.Time{}, now.Add(-time.Hour)) }, []string{
			"wrong n1 peer certificate expired on",
		}},
		"an expired certificate":  {func(r *Report) { r.Servers[0].Trouble = OutOfDate }, []string{"wrong n1 clients its certificate is valid only from"}},
		"an unknown CA":           {func(r *Report) { r.Servers[0].Trouble = Untrusted }, []string{"wrong n1 clients not a trusted CA"}},
		"another name":            {func(r *Report) { r.Servers[0].Trouble = Misnamed }, []string{"wrong n1 clients not valid for n1.example"}},
		"a proxy in front of all": {func(r *Report) { r.Servers[0].Nodes = []string{"n1", "n2"} }, []string{"wrong n1 names n1 and n2 respond there"}},
		"one name for several members": {func(r *Report) {
			s := *r.Servers[0]
			s.Address, s.Nodes, s.Shown = "all.example:50051", []string{"n1", "n2"}, nil
			r.Servers = append(r.Servers, &s)
		}, []string{"hint all.example:50051 names n1 and n2 respond there"}},
		"another member's address": {func(r *Report) { r.Servers[0].Status.NodeID = "n2" }, []string{"wrong n1 names n2 responds there"}},
		"a name that resolves to loopback": {func(r *Report) { r.Servers[0].Hosts = []string{"127.0.1.1"} },
			[]string{"hint n1 names n1.example resolves to a loopback address on this machine (127.0.1.1)"}},
		"a proxy in the environment": {func(r *Report) { r.Servers[0].Proxy = "proxy:3128" }, []string{"hint n1 proxy proxy:3128"}},
		"an advertised loopback address": {func(r *Report) {
			r.Members[0].ClientAddress = "127.0.0.1:50051"
			r.Servers = append(r.Servers, &Server{Address: "127.0.0.1:50051", Trouble: Unreachable, Why: "connection refused"})
		}, []string{"hint n1 clients cannot reach 127.0.0.1:50051", "wrong n1 names redirects clients to 127.0.0.1:50051"}},
		"no permission to read health": {func(r *Report) {
			for _, s := range r.Servers {
				s.Health, s.Unseen = nil, Denied
			}
		}, []string{"unseen cluster rights n1, n2, n3"}},
		"the grace period after a restore": {func(r *Report) {
			for _, s := range r.Servers {
				s.Status.Restored = &client.Restored{GraceRemaining: 90 * time.Second}
			}
		}, []string{"hint cluster restored no lock is granted for another 1m30s"}},
		"a restore long ago": {func(r *Report) { r.Servers[0].Status.Restored = &client.Restored{} }, nil},
		"two voters":         {func(r *Report) { r.Members[2].Role = "learner" }, []string{"hint cluster voters 2 voters"}},
		"in memory":          {func(r *Report) { r.Servers[0].Status.InMemory = true }, []string{"hint n1 disk nothing on disk"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := healthyReport()
			c.fault(r)
			r.diagnose(now)
			var got []string
			for _, f := range r.Findings {
				if f.Result != Fine {
					got = append(got, fmt.Sprintf("%s %s %s: %s", f.Result, f.About, f.Check, f.Says))
					if f.Do == "" {
						t.Errorf("%s: no advice", f.Says)
					}
				}
			}
			left := append([]string{}, got...)
			for _, want := range c.want {
				found := false
				for i, line := range left {
					if head, says, _ := strings.Cut(line, ": "); strings.HasPrefix(want, head+" ") && strings.Contains(says, strings.TrimPrefix(want, head+" ")) {
						left, found = append(left[:i:i], left[i+1:]...), true
						break
					}
				}
				if !found {
					t.Errorf("no finding %q", want)
				}
			}
			if len(left) > 0 {
				t.Errorf("not expected: %q", left)
			}
		})
	}
}

// TestSharedValuesAreReported checks that the common version, policy and state appear among the
// passing checks.
func TestSharedValuesAreReported(t *testing.T) {
	r := healthyReport()
	r.diagnose(now)
	got := make(map[string]string)
	for _, f := range r.Findings {
		if f.Result == Fine && f.About == Cluster {
			got[f.Check] = f.Says
		}
	}
	for check, value := range map[string]string{"version": "v1.0.0", "policy": "abc", "state": "d"} {
		if want := "the same on all members: " + value; got[check] != want {
			t.Errorf("%s: %q, want %q", check, got[check], want)
		}
	}
}

// TestAdviceForLostDataDir checks that the advice is to replace the member if others have the data,
// and to take a backup if it has the only copy.
func TestAdviceForLostDataDir(t *testing.T) {
	for voters, want := range map[int]string{3: "If the directory is lost, run distlock cluster remove n1", 1: "distlock cluster backup FILE"} {
		r := healthyReport()
		r.Members = r.Members[:voters]
		r.Servers[0].Health.DiskTrouble = "the disk is not writable: data directory d was removed, moved or replaced while in use"
		r.diagnose(now)
		if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Check == "disk" && strings.Contains(f.Do, want) }) {
			t.Errorf("with %d voters no finding advises %q: %+v", voters, want, r.Findings)
		}
	}
}

func setDifference(r *Report, name, n2, n3 string) {
	variants := []client.SettingVariant{{Members: []string{"n2"}, Value: n2}, {Members: []string{"n3"}, Value: n3}}
	r.Servers[1].Status.Settings.Differences = []client.SettingDifference{{Name: name, Variants: variants}}
}

func setSyncTimes(r *Report, times ...time.Duration) {
	for i, d := range times {
		r.Members[i].SyncTime = d
	}
}

// TestAdviceWithMembersDown checks that the advice depends on whether there is a leader, whether a
// majority is running, and whether its disks are slow.
func TestAdviceWithMembersDown(t *testing.T) {
	for name, c := range map[string]struct {
		leader       string
		running      int
		sync         time.Duration
		want, reject []string
	}{
		"a leader":    {"n1", 2, 0, []string{"lost, run distlock cluster remove n3"}, []string{"recover"}},
		"no majority": {"", 1, time.Second, []string{"until 2 voters are running", "distlock cluster recover"}, []string{"cluster remove", "although"}},
		"fast disks": {"", 2, time.Millisecond,
			[]string{"although a majority", "wait for a leader, and then run distlock cluster remove n3"}, []string{"restart members", "recover", "slow"}},
		"slow disks": {"", 2, 400 * time.Millisecond,
			[]string{"slow disks delay the election", "n1 400ms, n2 400ms"}, []string{"restart members", "recover"}},
	} {
		r := healthyReport()
		r.Leader, r.Servers = c.leader, r.Servers[:1] // only n1 reports on the others
		for i, m := range r.Members {
			r.Members[i].SyncTime = c.sync
			if i >= c.running {
				r.Members[i] = client.Member{ID: m.ID, PeerAddress: m.PeerAddress, Role: m.Role, Trouble: "no response"}
				r.Servers[0].Status.Members[i] = r.Members[i]
			}
		}
		r.diagnose(now)
		got := fmt.Sprint(r.Findings)
		for _, text := range slices.Concat(c.want, c.reject) {
			if want := slices.Contains(c.want, text); strings.Contains(got, text) != want {
				t.Errorf("%s: contains %q = %t, want %t: %s", name, text, !want, want, got)
			}
		}
	}
}

// After a recovery, the endpoints still list the old members, which could form a second cluster.
func TestAdviceForAnEndpointOfNoMember(t *testing.T) {
	for responding, want := range map[int]string{3: "Never start a former member", 2: "start the server there"} {
		r := healthyReport()
		r.Servers = append(r.Servers[:responding], &Server{Address: "old.example:50051", Endpoint: true, Trouble: Unreachable, Why: "connection refused"})
		r.diagnose(now)
		if f := r.Findings[0]; f.About != "old.example:50051" || !strings.Contains(f.Do, want) {
			t.Errorf("with %d responding members, the first finding = %+v, want the advice %q", responding, f, want)
		}
	}
}

// TestLostVoterIsRemovedFirst covers an operator who has added a replacement beside a lost member.
func TestLostVoterIsRemovedFirst(t *testing.T) {
	for isLost, want := range map[bool]string{true: "run distlock cluster remove n3 before you add a voter", false: "add a voter, or remove one"} {
		r := healthyReport()
		if isLost {
			cut(r, 2, 0, 1)
			stop(r, 2, Unreachable)
		}
		r.Members = append(r.Members, client.Member{ID: "n4", Role: "voter", Healthy: true})
		r.checkMembers(r.byNode())
		if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.Contains(f.Do, want) }) {
			t.Errorf("findings = %+v, want one that advises %q", r.Findings, want)
		}
	}
}

// TestTwoVotersAreNotReduced covers the middle of a replacement, after the lost member has been removed.
func TestTwoVotersAreNotReduced(t *testing.T) {
	r := healthyReport()
	r.Members = r.Members[:2]
	if got, want := r.evenVotersAdvice(), "add a third voter"; got != want {
		t.Errorf("advice = %q, want %q", got, want)
	}
}

// TestGraceAdviceWarnsOfRepetition covers the only advised break that cannot name a token.
func TestGraceAdviceWarnsOfRepetition(t *testing.T) {
	r := healthyReport()
	r.Servers[0].Status.Restored = &client.Restored{GraceRemaining: time.Minute}
	r.checkConsistency(r.byNode())
	if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.Contains(f.Do, "run it only once") }) {
		t.Errorf("findings = %+v, want a warning against repeating the break", r.Findings)
	}
}
