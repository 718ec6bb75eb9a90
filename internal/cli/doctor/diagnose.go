package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/output"
	"github.com/distlock/distlock/internal/pki"
)

// Result is the outcome of a check.
type Result string

// The values of Result, most severe first.
const (
	Wrong  Result = "wrong"  // locks are at risk or will be, or an expectation is unmet
	Hint   Result = "hint"   // worth knowing, but possibly intentional
	Unseen Result = "unseen" // the caller lacks permission, or the server cannot report it
	Fine   Result = "fine"
)

var severityOrder = []Result{Wrong, Hint, Unseen, Fine}

// Compare orders results with the most severe first.
func Compare(a, b Result) int { return slices.Index(severityOrder, a) - slices.Index(severityOrder, b) }

// credentialSources tells a caller how to pass other credentials.
const credentialSources = "--token-file, DISTLOCK_BEARER_TOKEN or --tls-cert"

// Finding is the result of one check.
type Finding struct {
	About  string `json:"about"` // a member, an address that belongs to no single member, or Cluster
	Check  string `json:"check"`
	Result Result `json:"result"`
	Says   string `json:"says"`
	Do     string `json:"do"`            // "" if no action is needed
	Run    string `json:"run,omitempty"` // a command that Do refers to; it has only printable characters
}

// Cluster is the About value of findings that concern the whole cluster.
const Cluster = "cluster"

// Worst returns the most severe result.
func (r *Report) Worst() Result {
	worst := Fine
	for _, f := range r.Findings {
		if Compare(f.Result, worst) < 0 {
			worst = f.Result
		}
	}
	return worst
}

func (r *Report) add(result Result, about, check, advice, format string, args ...any) {
	r.Findings = append(r.Findings, Finding{About: about, Check: check, Result: result, Says: fmt.Sprintf(format, args...), Do: advice})
}

// Thresholds for the checks.
const (
	expiryHint     = 30 * 24 * time.Hour // the same as for the server's own warning
	expiryCritical = 7 * 24 * time.Hour
	usageCritical  = 90 // percent of a limit
	usageHint      = 75
	freeCritical   = 1 << 30 // bytes; enough for a snapshot and its log
	freeHint       = 10 << 30
	slowSync       = 100 * time.Millisecond
	minSyncSamples = 100 // fewer samples give no meaningful 99th percentile
	maxClockOffset = time.Second
)

// diagnose turns the probe results into findings. They are grouped by subject, with the most
// severe first.
func (r *Report) diagnose(now time.Time) {
	r.Findings = []Finding{}
	servers := r.byNode()
	r.comparePeers(servers)
	for _, s := range r.Servers {
		r.checkServer(s, now)
	}
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		r.checkHealth(node, servers[node], now)
	}
	r.checkSyncTimes(servers)
	r.reportUnseen(servers)
	r.hasBrokenLinks = r.checkLinks(servers)
	r.checkMembers(servers)
	r.checkConsistency(servers)
	r.checkIssuers(servers)
	r.checkSettings(servers)
	r.reportVerdicts()
	r.reportClosedLocks()
	worst := make(map[string]Result)
	for _, f := range r.Findings {
		if was, ok := worst[f.About]; !ok || Compare(f.Result, was) < 0 {
			worst[f.About] = f.Result
		}
	}
	slices.SortStableFunc(r.Findings, func(a, b Finding) int {
		return cmp.Or(Compare(worst[a.About], worst[b.About]), strings.Compare(a.About, b.About), Compare(a.Result, b.Result))
	})
}

// member returns what the cluster knows about a member; the zero value if it is unknown.
func (r *Report) member(node string) client.Member {
	for _, m := range r.Members {
		if m.ID == node {
			return m
		}
	}
	return client.Member{}
}

// subject returns the member that a client address belongs to, or the address itself if it belongs
// to no single member.
func (r *Report) subject(s *Server) string {
	for _, m := range r.Members {
		if m.ClientAddress == s.Address {
			return m.ID
		}
	}
	if len(s.Nodes) > 1 {
		return s.Address
	}
	return cmp.Or(s.node(), s.Address)
}

func (r *Report) voters() (n int) {
	for _, m := range r.Members {
		if m.Role == "voter" {
			n++
		}
	}
	return n
}

// majorityRuns reports whether a majority of voters responded, to this machine or to a member.
func (r *Report) majorityRuns() bool {
	servers, running := r.byNode(), 0
	for _, m := range r.Members {
		responded := m.Version != "" || servers[m.ID] != nil
		if m.Role == "voter" && responded {
			running++
		}
	}
	return running > r.voters()/2
}

// removalAdvice explains how the cluster can continue without a member.
func (r *Report) removalAdvice(node string) string {
	const rejoin = ", and start it again with an empty directory and --join instead of --initial-cluster"
	switch {
	case r.Leader != "":
		return "run distlock cluster remove " + node + rejoin
	case r.majorityRuns():
		return "wait for a leader, and then run distlock cluster remove " + node + rejoin
	}
	return "restart other members until there is a leader. " +
		"Only if a majority is permanently lost, stop the most up-to-date survivor and run distlock cluster recover --data-dir DIR on it"
}

// allMembersResponded reports whether the cluster has a leader, and each member answered at some address.
func (r *Report) allMembersResponded() bool {
	servers := r.byNode()
	return r.Leader != "" && !slices.ContainsFunc(r.Members, func(m client.Member) bool { return servers[m.ID] == nil })
}

const noResponseFormat = "connections to %s are accepted but get no response"

const startingOrHungAdvice = "check its log: it may be starting and waiting for other members; otherwise the process or machine is hung, so restart it"

const bypassedAdvice = "its disk and state are not checked, and calls are slower while it is the leader; " + clientPortAdvice

const clientPortAdvice = "check for a firewall, or correct its --address or --advertise-address"

const noProxyAdvice = "give each member its own address, with no proxy in between"

func (r *Report) checkServer(s *Server, now time.Time) {
	about := r.subject(s)
	const check = "clients"
	fail := func(do, says string, args ...any) { r.add(Wrong, about, check, do, says, args...) }
	for _, m := range r.Members {
		if m.PeerAddress == s.Address && s.Trouble != "" {
			fail("clients must use "+cmp.Or(m.ClientAddress, "its --port"), "%s is the peer address of %s", s.Address, m.ID)
			return
		}
	}
	_, responded := r.byNode()[about]
	restartAdvice := "unless it is still starting, start the server there, or correct the address"
	if r.allMembersResponded() {
		restartAdvice = "every member responded at another address, so correct this one or remove it from the endpoints. " +
			"Never start a former member from its old data directory"
	}
	others := ""
	if p := r.peerOf(about); p.isCutOff() && !responded {
		others, restartAdvice = "; "+output.JoinWords(p.UnreachableFrom, "and")+" cannot reach it either", r.downAdvice(about)
	}
	// The member is fine, and clients on this machine use it through the endpoints.
	bypassed := !s.Endpoint && r.member(about).Healthy && r.Leader != ""
	switch s.Trouble {
	case "":
		r.add(Fine, about, check, "", "%s responded in %s", s.Address, s.Took)
	case Unresolved, Unreachable:
		says, do := fmt.Sprintf("cannot reach %s: %s%s", s.Address, s.Why, others), restartAdvice
		if s.Trouble == Unresolved {
			says, do = fmt.Sprintf("cannot resolve %s from this machine: %s", cmdline.HostOf(s.Address), s.Why), "correct the name, or this machine's DNS settings"
		}
		switch m := r.member(about); {
		case responded: // this member responded at another address
			r.add(Hint, about, check, "clients are redirected there when it is the leader; "+clientPortAdvice, "%s", says)
		case bypassed:
			r.add(Hint, about, check, bypassedAdvice, "%s", says)
		case m.Healthy:
			fail("the other members can reach it; "+clientPortAdvice, "%s", says)
		default:
			fail(do, "%s", says)
		}
	case Silent:
		if bypassed {
			r.add(Hint, about, check, bypassedAdvice, noResponseFormat, s.Address)
			break
		}
		fail(startingOrHungAdvice, noResponseFormat+"%s", s.Address, others)
	case HTTP1:
		fail("distlock requires HTTP/2; "+noProxyAdvice, "%s responded with HTTP/1.1 (%s), so it is a web server or a proxy", s.Address, s.Why)
	case NotHTTP2:
		fail("check that this is distlock's --port and not its --peer-address", "%s is not a distlock server: %s", s.Address, s.Why)
	case OlderVersion: // every distlock version implements Status
		fail("check that this is distlock's --port and not its --http-address", "%s is not a distlock server: %s", s.Address, s.Why)
	case WantsTLS:
		says := s.Address + " requires TLS"
		if s.Shown != nil {
			says += fmt.Sprintf("; its certificate is %s", s.Shown)
		}
		fail("pass that CA's certificate with --tls-ca", "%s", says)
	case WithoutTLS:
		fail("omit --tls and the TLS files, or start the server with --tls-cert", "%s does not use TLS", s.Address)
	case Untrusted:
		fail("pass that CA's certificate with --tls-ca", "the certificate of %s is %s, which is not a trusted CA", s.Address, s.Shown)
	case Misnamed:
		fail(misnamedAdvice(s),
			"the certificate of %s is %s, and is not valid for %s", s.Address, s.Shown, cmdline.HostOf(s.Address))
	case OutOfDate:
		fail("check the local clock; if it is right, "+pki.ReissueAdvice(s.Shown.leaf),
			"%s cannot be used: its certificate is valid only from %s to %s", s.Address, s.Shown.From.Format(time.RFC3339), s.Shown.Ends.Format(time.RFC3339))
	case NoIssuerKeys:
		fail("check its log for why it cannot reach the issuer, or set keys to a JWKS file", "%s cannot check your token: %s", s.Address, s.Why)
	case Unknown:
		fail("pass other credentials with "+credentialSources, "%s rejected your credentials: %s", s.Address, s.Why)
	default:
		fail("fix the error; if the cause is not on this machine, check the server's log", "the request to %s failed: %s", s.Address, s.Why)
	}
	if s.Trouble == "" && s.Shown != nil {
		r.checkExpiry(about, "certificate", s.Shown.String(), pki.ReissueAdvice(s.Shown.leaf), s.Shown.From, s.Shown.Ends, now)
	}
	r.checkRouting(s, about)
}

// misnamedAdvice says what to do about a certificate that is not valid for a server's address.
func misnamedAdvice(s *Server) string {
	rename := "use one of the names in the certificate"
	if !s.Endpoint { // the member chose this address
		rename = "start it with an --advertise-address that is in the certificate"
	}
	return rename + ", or " + pki.ReissueAdvice(s.Shown.leaf, cmdline.HostOf(s.Address))
}

func peerRenewalAdvice(node string) string {
	return "run distlock cert peer " + node + " --renew where you keep the CA, or have your own CA renew it, and copy both files to the member"
}

// checkExpiry reports how soon a certificate expires.
func (r *Report) checkExpiry(about, check, what, do string, from, ends, now time.Time) {
	left := ends.Sub(now)
	days := fmt.Sprintf("expires on %s, in %s; %s", formatDate(ends), output.Duration(left), what)
	switch {
	case left <= 0:
		r.add(Wrong, about, check, do, "expired on %s; %s", formatDate(ends), what)
	case left < expiryCritical && (from.IsZero() || left < ends.Sub(from)/3): // a short-lived certificate may be brand new
		r.add(Wrong, about, check, do, "%s", days)
	case left < expiryHint:
		r.add(Hint, about, check, do, "%s", days)
	default:
		r.add(Fine, about, check, "", "%s", days)
	}
}

// String describes the certificate's names and issuer.
func (s *Shown) String() string {
	return fmt.Sprintf("for %s, signed by %s", strings.Join(s.Names, " "), s.Issuer)
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// checkRouting checks how clients get to a server: its host name and any proxies.
func (r *Report) checkRouting(s *Server, about string) {
	if s.Proxy != "" {
		r.add(Hint, about, "proxy", "add "+cmdline.HostOf(s.Address)+" to NO_PROXY for clients in other languages; distlock's own clients ignore proxies",
			"the environment makes gRPC connect to %s through the proxy %s", s.Address, s.Proxy)
	}
	m := r.member(about)
	switch advertised := m.ClientAddress == s.Address; {
	case len(s.Nodes) > 1 && advertised:
		r.add(Wrong, about, "names", noProxyAdvice, "%s is shared by several members: %s respond there", s.Address, strings.Join(s.Nodes, " and "))
	case len(s.Nodes) > 1:
		r.add(Hint, about, "names", "give clients every member's address as an endpoint, so that they can skip a failed member",
			"%s is shared by several members: %s respond there", s.Address, strings.Join(s.Nodes, " and "))
	case advertised && s.node() != "" && s.node() != about:
		r.add(Wrong, about, "names", "correct the --advertise-address of one of them", "%s is the address of %s, but %s responds there", s.Address, about, s.node())
	}
	host := cmdline.HostOf(s.Address)
	r.checkHost(about, host, s.Hosts)
	isRemoteEndpoint := func(s *Server) bool { return s.Endpoint && s.Trouble == "" && !isLocal(s) }
	if !s.Endpoint && cmdline.IsLoopback(host) && slices.ContainsFunc(r.Servers, isRemoteEndpoint) {
		r.add(Wrong, about, "names", "start it with an --address that other machines can reach, and remove or correct any --advertise-address",
			"it redirects clients to %s, which is reachable only from its own machine", s.Address)
	}
}

// checkHost checks what a host name resolves to. For an IP address, hosts is empty.
func (r *Report) checkHost(about, host string, hosts []string) {
	if len(hosts) > 0 && host != "localhost" && !slices.ContainsFunc(hosts, func(h string) bool { return !cmdline.IsLoopback(h) }) {
		r.add(Hint, about, "names", "correct /etc/hosts, or use a name that resolves the same way on every machine", "%s resolves to a loopback address on this machine (%s)", host, strings.Join(hosts, " "))
	} else if len(hosts) > 0 {
		r.add(Fine, about, "names", "", "%s resolves to %s", host, strings.Join(hosts, " "))
	}
}

// isLocal reports whether a server is reached through a loopback address.
func isLocal(s *Server) bool {
	return cmdline.IsLoopback(cmdline.HostOf(s.Address)) || len(s.Hosts) > 0 && cmdline.IsLoopback(s.Hosts[0])
}

func (r *Report) checkHealth(node string, s *Server, now time.Time) {
	h := s.Health
	if s.Status.InMemory {
		r.add(Hint, node, "disk", "start it with --data-dir unless this is a test", "it stores nothing on disk, so a restart loses all locks")
	}
	r.checkHistory(node, s.Status.History, now)
	if h == nil {
		return
	}
	switch off := s.ahead.Abs().Round(100 * time.Millisecond); {
	case off < maxClockOffset:
		r.add(Fine, node, "clock", "", "matches the local clock to within %s", s.Took)
	case s.ahead > 0:
		r.add(Hint, node, "clock", "synchronize the clocks: leases do not depend on them, but certificates, tokens and logs do", "its clock is %s ahead of the local clock", off)
	default:
		r.add(Hint, node, "clock", "synchronize the clocks: leases do not depend on them, but certificates, tokens and logs do", "its clock is %s behind the local clock", off)
	}
	if s.diskFailed() {
		do := "fix the disk, and blocked requests will resume; check for a disconnected network disk or a frozen file system"
		switch {
		case s.dataDirGone() && r.voters() == 1:
			do = "put its data directory back before restarting it, because with an empty one it would grant the same locks again. " +
				"If the directory is lost, take a backup while the server is still running: distlock cluster backup FILE; then stop it, run distlock cluster restore FILE --data-dir DIR, and start it with that directory"
		case s.dataDirGone():
			do = "restart it with its original data directory. If the directory is lost, " + r.removalAdvice(node)
		}
		r.add(Wrong, node, "disk", do, "%s", h.DiskTrouble)
	}
	if d := h.Disk; d != nil {
		free := fmt.Sprintf("%s of %s free", output.Size(d.FreeBytes), output.Size(d.TotalBytes))
		const do = "free up space: the server stops when its disk is full"
		switch {
		case d.FreeBytes < freeCritical:
			r.add(Wrong, node, "disk", do, "%s", free)
		case d.FreeBytes < freeHint && d.FreeBytes < d.TotalBytes/10:
			r.add(Hint, node, "disk", do, "%s", free)
		default:
			r.add(Fine, node, "disk", "", "%s", free)
		}
		took := fmt.Sprintf("median write time %s, 99th percentile %s (last %d writes)", output.Latency(d.SyncMedian, 2), output.Latency(d.SyncP99, 2), d.Syncs)
		switch {
		case hasSlowDisk(r.member(node)): // checkSyncTimes reports it, and older samples would contradict that
		case d.Syncs >= minSyncSamples && d.SyncP99 > slowSync:
			r.add(Hint, node, "fsync", "move the data directory to a faster or dedicated disk, because every grant waits for a write", "%s", took)
		case d.Syncs > 0:
			r.add(Fine, node, "fsync", "", "%s", took)
		}
	}
	r.checkLimits(node, h)
	for _, c := range h.Certificates {
		if c.To == "members" {
			r.checkExpiry(node, "peer certificate", "as reported by the member", peerRenewalAdvice(node), c.From, c.Ends, now)
		}
	}
	for _, mistake := range h.Mistakes {
		r.add(Hint, node, "mistyped", "correct the value, unless it is intended", "%s", mistake)
	}
	r.checkReloads(node, h)
	r.checkTokens(node, h)
	r.checkClientCertificates(node, h)
	r.checkAuthFailures(node, h)
	r.checkRefusals(h)
}

func (r *Report) checkHistory(node string, h *client.HistoryStatus, now time.Time) {
	if h != nil && !h.Recording {
		r.add(Hint, node, "history", "see its log for the cause; locks are unaffected", "its lock history is not being recorded")
	}
	if h != nil && h.Shortened {
		r.add(Hint, node, "history", "raise --history-mib, and keep three times as much disk space free; or lower --history-age if this is enough",
			"its lock history reaches back only %s, which is less than --history-age, because its size limit has dropped older entries",
			output.Duration(now.Sub(h.Since)))
	}
}

// reportUnseen adds one finding per reason for the members whose health could not be read.
func (r *Report) reportUnseen(servers map[string]*Server) {
	byTrouble := make(map[Trouble][]string)
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		if s := servers[node]; s.Unseen != "" {
			byTrouble[s.Unseen] = append(byTrouble[s.Unseen], node)
		}
	}
	const what = "the disk, fsync, clock, limits and state of "
	for _, why := range slices.Sorted(maps.Keys(byTrouble)) {
		nodes := strings.Join(byTrouble[why], ", ")
		switch why {
		case Denied:
			r.add(Unseen, Cluster, "rights", "use credentials with the admin verb: "+credentialSources, "you do not have permission to see %s", what+nodes)
		default:
			r.add(Unseen, Cluster, "health", "try again with a longer --timeout", "got no response about %s", what+nodes)
		}
	}
}

func (r *Report) checkMembers(servers map[string]*Server) {
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		if servers[node].awaitsMembership() {
			r.add(Wrong, node, "member", "if it was started with --join, run distlock cluster add "+node+" PEER-ADDRESS, as its log shows; with --initial-cluster, start the other members",
				"it is running, but is not a member of a cluster yet")
		}
	}
	furthest, voters := uint64(0), r.voters()
	stuckVoter := "" // the only voter, if its disk prevents it from leading
	for _, m := range r.Members {
		furthest = max(furthest, m.AppliedIndex)
		if s := servers[m.ID]; voters == 1 && m.Role == "voter" && s != nil && s.diskFailed() {
			stuckVoter = m.ID
		}
	}
	for _, m := range r.Members {
		role := m.Role
		if m.Leader {
			role += ", leader"
		}
		s := servers[m.ID]
		switch {
		case s != nil && s.diskFailed(): // the disk finding explains why it lags or does not respond
		case m.Healthy:
			r.add(Fine, m.ID, "member", "", "%s, %d log entries behind", role, furthest-m.AppliedIndex)
		case m.Version != "": // otherwise checkLinks has reported it
			r.add(Wrong, m.ID, "member", "wait; if it does not catch up, its disk or network is too slow", "%s, %d log entries behind", role, furthest-m.AppliedIndex)
		}
	}
	switch {
	case len(r.Members) == 0: // no server responded, and the other findings explain why
	case r.Leader == "":
		r.reportNoLeader(stuckVoter)
	default:
		r.add(Fine, Cluster, "leader", "", "%s", r.Leader)
	}
	if voters > 0 && voters%2 == 0 {
		r.add(Hint, Cluster, "voters", r.evenVotersAdvice(), "%d voters tolerate no more failures than %d", voters, voters-1)
	}
}

// evenVotersAdvice puts a lost voter first, because it raises the majority without helping to reach it.
func (r *Report) evenVotersAdvice() string {
	for _, m := range r.Members {
		if m.Role == "voter" && !m.Healthy && r.Leader != "" {
			return "bring back " + m.ID + " or, if it is lost, run distlock cluster remove " + m.ID + " before you add a voter"
		}
	}
	if r.voters() == 2 { // usual during a replacement; a removal would leave one copy of the data
		return "add a third voter"
	}
	return "add a voter, or remove one with distlock cluster remove ID"
}

// reportNoLeader names the likely reason why there is no leader. stuckVoter is the only voter, if its
// disk has failed.
func (r *Report) reportNoLeader(stuckVoter string) {
	const moved = "If their peer addresses have changed, start them all with --moved"
	says, do := "there is no leader", ""
	slowVoter := slices.ContainsFunc(r.Members, func(m client.Member) bool { return m.Role == "voter" && hasSlowDisk(m) })
	switch {
	case stuckVoter != "":
		do = "fix the disk of " + stuckVoter + ", the only voter; no locks are granted until then"
	case r.hasBrokenLinks && r.majorityRuns():
		do = "repair the connections between the members; no locks are granted until a majority can reach each other"
	case !r.majorityRuns():
		do = fmt.Sprintf("restart members until %d voters are running; no locks are granted until then. %s", r.voters()/2+1, moved)
	case slowVoter:
		says += ", although a majority of voters is running; slow disks delay the election"
		do = "wait, or fix the disks: an election takes about five syncs, and raising --election-timeout does not help. " +
			"If it takes much longer, check that the members can reach each other's --peer-address"
	default:
		says += ", although a majority of voters is running"
		do = "try again in a moment; if this persists, check that the members can reach each other's --peer-address, and read their logs. " + moved
	}
	r.add(Wrong, Cluster, "leader", do, "%s", says)
}

// awaitsMembership reports whether a server that responded has yet to join or form a cluster.
func (s *Server) awaitsMembership() bool { return len(s.Status.Members) == 0 }

// byMember has one value for each member that reports one.
type byMember map[string]string

// same returns the value that all members share ("" if there are none) and true, or
// else a list of the members with their values.
func (values byMember) same() (string, bool) {
	var list, distinct []string
	for _, node := range slices.Sorted(maps.Keys(values)) {
		value := cmp.Or(values[node], "none")
		list, distinct = append(list, node+" "+value), append(distinct, value)
	}
	if distinct = slices.Compact(distinct); len(distinct) < 2 {
		return cmp.Or(distinct...), true
	}
	return strings.Join(list, ", "), false
}

// checkConsistency compares what the members report.
func (r *Report) checkConsistency(servers map[string]*Server) {
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		if s := servers[node].Status; s.Restored != nil && s.Restored.GraceRemaining > 0 {
			r.add(Hint, Cluster, "restored",
				"wait, or free a lock whose old holder has stopped with distlock lock break NAME; run it only once, because a repetition breaks the next holder",
				"no lock is granted for another %s, because the cluster was restored and clients of the old cluster may still hold them",
				output.Duration(s.Restored.GraceRemaining))
			break
		}
	}
	versions, policies := byMember{}, byMember{}
	for _, m := range r.Members {
		if m.Version != "" { // it responds
			versions[m.ID], policies[m.ID] = m.Version, m.Policy
		}
	}
	const everywhere = "the same on all members: %s"
	if list, ok := versions.same(); !ok {
		r.add(Hint, Cluster, "version", "finish the upgrade; until then, all members behave like the oldest version", "the members run different versions: %s", list)
	} else if list != "" {
		r.add(Fine, Cluster, "version", "", everywhere, list)
	}
	if list, ok := policies.same(); !ok {
		r.add(Wrong, Cluster, "policy", "give all members the same policy file", "the members have different policies: %s", list)
	} else if list != "" {
		r.add(Fine, Cluster, "policy", "", everywhere, list)
	}
	clusters, answers := make(map[string]bool), []string(nil)
	for _, s := range r.Servers { // by address, because two clusters may use the same node IDs
		if s.Status != nil && (s.Status.ClusterID != "" || s.Status.InMemory) { // a new member may not know it yet
			clusters[cmp.Or(s.Status.ClusterID, s.Status.StartedAt.String())] = true
			answers = append(answers, s.Address+" "+cmp.Or(s.Status.ClusterID, "in memory"))
		}
	}
	if len(clusters) > 1 {
		r.add(Wrong, Cluster, "cluster", "list only one cluster in --endpoints: a lock that is held in one cluster is free in the other", "several different clusters responded: %s", strings.Join(answers, ", "))
		return // the remaining checks would compare different clusters
	}
	leaders, digests := byMember{}, byMember{}
	byStart := make(map[[2]uint64]bool)
	for node, s := range servers {
		if !s.diskFailed() && !s.awaitsMembership() { // otherwise it cannot know the leader
			leaders[node] = s.Status.Leader
		}
		if h := s.Health; h != nil && h.Digest != "" {
			digests[node] = h.Digest
			byStart[[2]uint64{h.DigestBegun, h.DigestIndex}] = true
		}
	}
	if list, ok := leaders.same(); !ok && !r.hasBrokenLinks {
		r.add(Wrong, Cluster, "leader", "try again in a moment, because an election may be under way; if this persists, read their logs",
			"the members report different leaders: %s", list)
	}
	switch list, ok := digests.same(); {
	case len(byStart) != 1: // nothing to compare
	case !ok:
		r.add(Wrong, Cluster, "state", "this indicates a faulty disk or memory, or a bug; the member that differs from the majority stops by itself and must be replaced", "the members' states differ: %s", list)
	default:
		r.add(Fine, Cluster, "state", "", everywhere, list)
	}
}
