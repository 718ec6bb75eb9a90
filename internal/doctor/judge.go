package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
)

// Result is how a check ended.
type Result string

// The results, the gravest first.
const (
	Wrong  Result = "wrong"  // locks are in danger, or will be
	Hint   Result = "hint"   // worth to know, and maybe meant
	Unseen Result = "unseen" // who asks may not see it, or the server cannot tell
	Fine   Result = "fine"
)

var grave = []Result{Wrong, Hint, Unseen, Fine}

// Compare puts the graver result first.
func Compare(a, b Result) int { return slices.Index(grave, a) - slices.Index(grave, b) }

// Finding is the result of one check.
type Finding struct {
	About  string `json:"about"` // a member, an address that is nobody's, or Cluster
	Check  string `json:"check"`
	Result Result `json:"result"`
	Says   string `json:"says"`
	Do     string `json:"do"` // "" where nothing is to be done
}

// Cluster is what findings are about that are no single member's.
const Cluster = "cluster"

// Worst returns the gravest result.
func (r *Report) Worst() Result {
	worst := Fine
	for _, f := range r.Findings {
		if Compare(f.Result, worst) < 0 {
			worst = f.Result
		}
	}
	return worst
}

func (r *Report) say(result Result, about, check, do, says string, args ...any) {
	r.Findings = append(r.Findings, Finding{about, check, result, fmt.Sprintf(says, args...), do})
}

// What counts as near an end.
const (
	endsSoon   = 30 * 24 * time.Hour // as the server's log has it
	endsNow    = 7 * 24 * time.Hour
	fullNow    = 90 // percent of a bound
	fullSoon   = 75
	leastFree  = 1 << 30 // bytes: a snapshot and its log fit
	littleFree = 10 << 30
	slowSync   = 100 * time.Millisecond
	manySyncs  = 100 // fewer say nothing of the 99th percentile
	offClock   = time.Second
)

// judge makes the findings of what has been found: what they are about with the
// gravest first.
func (r *Report) judge(now time.Time) {
	r.Findings = []Finding{}
	for _, s := range r.Servers {
		r.judgeServer(s, now)
	}
	for _, p := range r.Peers {
		r.judgePeer(p, now)
	}
	servers := r.byNode()
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		r.judgeHealth(node, servers[node], now)
	}
	r.judgeUnseen(servers)
	r.judgeMembers(servers)
	r.judgeTogether(servers)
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

// of returns whose an address for clients is: its own, if it is no single member's.
func (r *Report) of(s *Server) string {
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

// peerOf returns a member's port for others; nil for none.
func (r *Report) peerOf(node string) *Peer {
	for _, p := range r.Peers {
		if p.Node == node {
			return p
		}
	}
	return nil
}

// replace is how a cluster gets on without a member.
func (r *Report) replace(node string) string {
	if r.Leader == "" {
		return "bring back others until there is a leader; only if most are lost for good: distlock cluster recover"
	}
	return "distlock cluster remove " + node
}

const silence = "connections to %s are accepted, and never answered"

const startingOrHung = "look at its log: it may be starting, and wait for other members; otherwise its process or machine hangs: restart it"

const aProxy = "give each member an address of its own, without a proxy between"

func (r *Report) judgeServer(s *Server, now time.Time) {
	about := r.of(s)
	const check = "clients"
	wrong := func(do, says string, args ...any) { r.say(Wrong, about, check, do, says, args...) }
	for _, m := range r.Members {
		if m.PeerAddress == s.Address && s.Trouble != "" {
			wrong("clients use "+cmp.Or(m.ClientAddress, "its --port"), "%s is where %s talks to other members", s.Address, m.ID)
			return
		}
	}
	_, elsewhere := r.byNode()[about]
	both, again := s.Address, "start the server there, or correct the address"
	if p := r.peerOf(about); p != nil && p.Trouble == s.Trouble {
		both, again = both+" and "+p.Address, "start it again on its directory; if that is lost: "+r.replace(about)
	}
	switch s.Trouble {
	case "":
		r.say(Fine, about, check, "", "%s answers in %s", s.Address, s.Took)
	case Unresolved, Unreachable:
		says, do := fmt.Sprintf("%s cannot be reached: %s", both, s.Why), again
		if s.Trouble == Unresolved {
			says, do = fmt.Sprintf("the name %s has no address here: %s", hostOf(s.Address), s.Why), "correct the name, or this machine's DNS"
		}
		switch m := r.member(about); {
		case elsewhere: // an endpoint is this member
			r.say(Hint, about, check, "clients are sent there when it leads: start it with an --advertise-address that they reach", "%s", says)
		case m.Healthy:
			wrong("the other members reach it: look for a firewall, or correct its --advertise-address", "%s", says)
		default:
			wrong(do, "%s", says)
		}
	case Silent:
		wrong(startingOrHung, silence, both)
	case HTTP1:
		wrong("distlock needs HTTP/2: "+aProxy, "%s answers in HTTP/1.1 (%s): a web server or a proxy", s.Address, s.Why)
	case NotHTTP2:
		wrong("is that distlock's --port, and not its --peer-address?", "%s is no server of distlock: %s", s.Address, s.Why)
	case OlderVersion: // than any: it does not know its own status
		wrong("is that distlock's --port, and not its --http-address?", "%s is no server of distlock: %s", s.Address, s.Why)
	case WantsTLS:
		says := s.Address + " wants TLS"
		if s.Shown != nil {
			says += fmt.Sprintf("; its certificate is %s", s.Shown)
		}
		wrong("give --tls-ca with the file of that authority", "%s", says)
	case WithoutTLS:
		wrong("leave out --tls and the files, or start it with --tls-cert", "%s speaks without TLS", s.Address)
	case Untrusted:
		wrong("give --tls-ca with the file of that authority", "the certificate of %s is %s, which is not trusted here", s.Address, s.Shown)
	case Misnamed:
		wrong("use one of its names, or make it anew: distlock cert server --host "+hostOf(s.Address), "the certificate of %s is %s, and not for %s", s.Address, s.Shown, hostOf(s.Address))
	case OutOfDate:
		wrong("make a new one: distlock cert server --renew; is the clock here right?", "%s cannot be used: its certificate is valid from %s to %s", s.Address, s.Shown.From.Format(time.RFC3339), s.Shown.Ends.Format(time.RFC3339))
	case Unknown:
		wrong("show another with --token-file or --tls-cert", "%s does not accept who asks: %s", s.Address, s.Why)
	default:
		wrong("correct that; if it is no mistake here, look at the server's log", "%s could not be asked: %s", s.Address, s.Why)
	}
	if s.Trouble == "" && s.Shown != nil {
		r.judgeEnd(about, "certificate", s.Shown.String(), "make a new one: distlock cert server --renew", s.Shown.From, s.Shown.Ends, now)
	}
	r.judgeNames(s, about)
}

// judgeEnd is for a certificate that can be used now.
func (r *Report) judgeEnd(about, check, what, do string, from, ends, now time.Time) {
	left := ends.Sub(now)
	days := fmt.Sprintf("ends on %s, in %s; %s", day(ends), long(left), what)
	switch {
	case left <= 0:
		r.say(Wrong, about, check, do, "has ended on %s; %s", day(ends), what)
	case left < endsNow && (from.IsZero() || left < ends.Sub(from)/3): // one of a short life may be new
		r.say(Wrong, about, check, do, "%s", days)
	case left < endsSoon:
		r.say(Hint, about, check, do, "%s", days)
	default:
		r.say(Fine, about, check, "", "%s", days)
	}
}

// String says whose a certificate is.
func (s *Shown) String() string {
	return fmt.Sprintf("for %s, signed by %s", strings.Join(s.Names, " "), s.Issuer)
}

// long is a duration in the unit that suits it.
func long(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d min", d/time.Minute)
}

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// judgeNames is about what leads to a server: its name, and proxies.
func (r *Report) judgeNames(s *Server, about string) {
	if s.Proxy != "" {
		r.say(Hint, about, "proxy", "add "+hostOf(s.Address)+" to NO_PROXY for clients in other languages: distlock's own use no proxy",
			"by the environment, gRPC reaches %s through the proxy %s", s.Address, s.Proxy)
	}
	m := r.member(about)
	switch advertised := m.ClientAddress == s.Address; {
	case len(s.Nodes) > 1 && advertised:
		r.say(Wrong, about, "names", aProxy, "%s is one address of several members: %s answer there", s.Address, strings.Join(s.Nodes, " and "))
	case len(s.Nodes) > 1:
		r.say(Hint, about, "names", "give clients the addresses of all members as endpoints: one that fails is then left out",
			"%s is one address of several members: %s answer there", s.Address, strings.Join(s.Nodes, " and "))
	case advertised && s.node() != "" && s.node() != about:
		r.say(Wrong, about, "names", "correct the --advertise-address of one of them", "%s is the address of %s, and %s answers there", s.Address, about, s.node())
	}
	host := hostOf(s.Address)
	r.judgeHost(about, host, s.Hosts)
	if !s.Endpoint && loopback(host) && slices.ContainsFunc(r.Servers, func(s *Server) bool { return s.Endpoint && s.Trouble == "" && !near(s) }) {
		r.say(Wrong, about, "names", "start it with an --advertise-address that other machines reach", "it sends clients to %s, which only its own machine reaches", s.Address)
	}
}

// judgeHost is about a name and its addresses; an address has none.
func (r *Report) judgeHost(about, host string, hosts []string) {
	if len(hosts) > 0 && host != "localhost" && !slices.ContainsFunc(hosts, func(h string) bool { return !loopback(h) }) {
		r.say(Hint, about, "names", "correct /etc/hosts, or use a name that means the same on every machine", "the name %s means this machine here (%s)", host, strings.Join(hosts, " "))
	} else if len(hosts) > 0 {
		r.say(Fine, about, "names", "", "%s is %s", host, strings.Join(hosts, " "))
	}
}

func loopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// near reports whether a server is reached by an address of this machine.
func near(s *Server) bool {
	return loopback(hostOf(s.Address)) || len(s.Hosts) > 0 && loopback(s.Hosts[0])
}

// peerName is how a member's name begins in its certificate.
const peerName = "distlock://peer/"

func (r *Report) judgePeer(p *Peer, now time.Time) {
	const check = "peers"
	m := r.member(p.Node)
	for _, s := range r.Servers {
		if p.Trouble != "" && r.of(s) == p.Node && s.Trouble == p.Trouble { // said with that
			return
		}
	}
	if !slices.ContainsFunc(r.Servers, func(s *Server) bool { return hostOf(s.Address) == hostOf(p.Address) }) {
		r.judgeHost(p.Node, hostOf(p.Address), p.Hosts)
	}
	switch {
	case p.Trouble == "" && p.Shown == nil:
		r.say(Fine, p.Node, check, "", "%s answers, without TLS", p.Address)
	case p.Trouble == "":
		r.say(Fine, p.Node, check, "", "%s answers, with TLS", p.Address)
		if i := slices.IndexFunc(p.Shown.Names, func(name string) bool { return strings.HasPrefix(name, peerName) }); i >= 0 && p.Shown.Names[i] != peerName+p.Node {
			r.say(Wrong, p.Node, "peer certificate", "give it its own: distlock cert peer "+p.Node, "%s shows that of another member: %s", p.Address, p.Shown)
			return
		}
		r.judgeEnd(p.Node, "peer certificate", p.Shown.String(), "make a new one: distlock cert peer "+p.Node+" --renew", p.Shown.From, p.Shown.Ends, now)
	case p.Trouble == Silent:
		r.say(Wrong, p.Node, check, startingOrHung, silence, p.Address)
	case m.Healthy && len(r.Members) > 1:
		r.say(Hint, p.Node, check, "nothing, if only members are to reach it: they do", "%s cannot be reached from here: %s", p.Address, p.Why)
	default:
		r.say(Wrong, p.Node, check, "start the member again on its directory; if that is lost: "+r.replace(p.Node)+"; if it runs: is there a firewall, or another --peer-address?",
			"%s cannot be reached: %s", p.Address, p.Why)
	}
}

func (r *Report) judgeHealth(node string, s *Server, now time.Time) {
	h := s.Health
	if s.Status.InMemory {
		r.say(Hint, node, "disk", "start it with --data-dir for anything but a test", "it keeps nothing on disk: a restart forgets all locks")
	}
	if h == nil {
		return
	}
	switch off := s.ahead.Abs().Round(100 * time.Millisecond); {
	case off < offClock:
		r.say(Fine, node, "clock", "", "as here, within %s", s.Took)
	case s.ahead > 0:
		r.say(Hint, node, "clock", "synchronize both: leases do not need it, but certificates, tokens and logs do", "its clock is %s ahead of this one", off)
	default:
		r.say(Hint, node, "clock", "synchronize both: leases do not need it, but certificates, tokens and logs do", "its clock is %s behind this one", off)
	}
	if s.hangs() {
		do := "mend the disk: what waits for it then goes on. It may be a lost network disk, or a frozen file system"
		switch {
		case s.gone() && r.voters() == 1:
			do = "put its directory back before you start it again: with an empty one it would grant the same locks again. " +
				"If the directory is lost, take a backup while the server runs: distlock cluster backup FILE; then stop it, distlock cluster restore FILE --data-dir DIR, and start it on that"
		case s.gone():
			do = "start it again with the directory that it had; if that is lost: " + r.replace(node)
		}
		r.say(Wrong, node, "disk", do, "%s", h.DiskTrouble)
	}
	if d := h.Disk; d != nil {
		free := fmt.Sprintf("%s of %s are free", size(d.FreeBytes), size(d.TotalBytes))
		const do = "make space: a server whose disk is full stops"
		switch {
		case d.FreeBytes < leastFree:
			r.say(Wrong, node, "disk", do, "%s", free)
		case d.FreeBytes < littleFree && d.FreeBytes < d.TotalBytes/10:
			r.say(Hint, node, "disk", do, "%s", free)
		default:
			r.say(Fine, node, "disk", "", "%s", free)
		}
		took := fmt.Sprintf("a write takes %s, and one in 100 takes %s or more (the last %d)", brief(d.SyncMedian), brief(d.SyncP99), d.Syncs)
		if d.Syncs >= manySyncs && d.SyncP99 > slowSync {
			r.say(Hint, node, "fsync", "give the data directory a faster disk, or one of its own: grants wait for it", "%s", took)
		} else if d.Syncs > 0 {
			r.say(Fine, node, "fsync", "", "%s", took)
		}
	}
	var low []string
	for _, u := range h.Usage {
		percent := int(float64(u.Used) * 100 / float64(max(u.Most, 1)))
		if percent < fullSoon {
			low = append(low, fmt.Sprintf("%s %d %%", u.Of, percent))
			continue
		}
		result, do := Hint, "look for clients that keep too many, or raise the bound: --max-"+u.Of
		if percent >= fullNow {
			result = Wrong
		}
		switch u.Of {
		case "files":
			do = "raise the limit of open files (ulimit -n)"
		case "HTTP connections":
			do = "look for clients that keep too many, or raise --max-connections: HTTP has an eighth of that"
		case "commands": // that wait for the log
			do = "give the server a faster disk or processor, or ask it for less"
		}
		r.say(result, node, "limits", do, "%d of at most %d %s (%d %%)", u.Used, u.Most, u.Of, percent)
	}
	if len(low) > 0 {
		r.say(Fine, node, "limits", "", "%s", strings.Join(low, ", "))
	}
	for _, c := range h.Certificates { // where this client has not seen it itself
		if p := r.peerOf(node); c.To == "members" && (p == nil || p.Shown == nil) {
			r.judgeEnd(node, "peer certificate", "as it says itself", "make a new one: distlock cert peer "+node+" --renew", time.Time{}, c.Ends, now)
		}
	}
}

// brief is a duration with two digits.
func brief(d time.Duration) string {
	unit := time.Duration(1)
	for d/unit >= 100 {
		unit *= 10
	}
	return d.Round(unit).String()
}

func size(bytes uint64) string {
	units := []string{"KiB", "MiB", "GiB", "TiB"}
	n, unit := float64(bytes)/1024, 0
	for n >= 1024 && unit < len(units)-1 {
		n, unit = n/1024, unit+1
	}
	return fmt.Sprintf("%.3g %s", n, units[unit])
}

// judgeUnseen says once what several members do not tell.
func (r *Report) judgeUnseen(servers map[string]*Server) {
	silent := make(map[Trouble][]string)
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		if s := servers[node]; s.Unseen != "" {
			silent[s.Unseen] = append(silent[s.Unseen], node)
		}
	}
	const what = "disk, fsync, clock, limits and state of "
	for _, why := range slices.Sorted(maps.Keys(silent)) {
		nodes := strings.Join(silent[why], ", ")
		switch why {
		case Denied:
			r.say(Unseen, Cluster, "rights", "ask as somebody with the verb admin: --token-file or --tls-cert", "who asks may not see %s", what+nodes)
		case OlderVersion:
			r.say(Unseen, Cluster, "version", "upgrade it", "an older version does not tell %s", what+nodes)
		default:
			r.say(Unseen, Cluster, "health", "try again, with a longer --timeout", "there was no answer about %s", what+nodes)
		}
	}
}

func (r *Report) judgeMembers(servers map[string]*Server) {
	furthest, voters := uint64(0), r.voters()
	alone := "" // the only voter, if its disk keeps it from leading
	for _, m := range r.Members {
		furthest = max(furthest, m.AppliedIndex)
		if s := servers[m.ID]; voters == 1 && m.Role == "voter" && s != nil && s.hangs() {
			alone = m.ID
		}
	}
	for _, m := range r.Members {
		role := m.Role
		if m.Leader {
			role += ", leader"
		}
		s := servers[m.ID]
		switch {
		case s != nil && s.hangs(): // which says why it lags, or is silent
		case m.Healthy:
			r.say(Fine, m.ID, "member", "", "%s, %d log entries behind", role, furthest-m.AppliedIndex)
		case m.Version != "": // it answers
			r.say(Wrong, m.ID, "member", "wait: if it does not catch up, its disk or network is too slow", "%s, %d log entries behind", role, furthest-m.AppliedIndex)
		case r.peerOf(m.ID) == nil || r.peerOf(m.ID).Trouble == "": // otherwise that says why
			r.say(Wrong, m.ID, "member", "do the members reach each other's --peer-address, and trust each other's certificates? Their logs say why not", "%s, does not answer the other members", role)
		}
	}
	switch {
	case len(r.Members) == 0: // no server answers, and each finding says why
	case r.Leader == "" && alone != "":
		r.say(Wrong, Cluster, "leader", "see to the disk of "+alone+", the only voter: nothing is granted before", "there is no leader")
	case r.Leader == "":
		r.say(Wrong, Cluster, "leader", fmt.Sprintf("bring back members until %d voters run: nothing is granted before; if they run at other peer addresses now, start all with --moved", voters/2+1), "there is no leader")
	default:
		r.say(Fine, Cluster, "leader", "", "%s", r.Leader)
	}
	if voters > 0 && voters%2 == 0 {
		r.say(Hint, Cluster, "voters", "add one, or make one a learner", "%d voters bear the loss of no more than %d do", voters, voters-1)
	}
}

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

// judgeTogether compares what members say.
func (r *Report) judgeTogether(servers map[string]*Server) {
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		if s := servers[node].Status; s.Restored != nil && s.Restored.GraceRemaining > 0 {
			r.say(Hint, Cluster, "restored", "wait, or free single locks: distlock lock release NAME --force",
				"no lock is granted for another %s, because the cluster was restored and clients of the old cluster may still hold them", s.Restored.GraceRemaining.Round(time.Second))
			break
		}
	}
	versions, policies, issuers := byMember{}, byMember{}, byMember{}
	for _, m := range r.Members {
		if m.Version != "" { // it answers
			versions[m.ID], policies[m.ID] = m.Version, m.Policy
		}
		if p := r.peerOf(m.ID); p != nil && p.Shown != nil {
			issuers[m.ID] = p.Shown.Issuer
		}
	}
	const everywhere = "the same everywhere: %s"
	if list, ok := versions.same(); !ok {
		r.say(Hint, Cluster, "version", "finish the upgrade: the members behave as the oldest one", "the members run different versions: %s", list)
	} else if list != "" {
		r.say(Fine, Cluster, "version", "", everywhere, list)
	}
	if list, ok := policies.same(); !ok {
		r.say(Wrong, Cluster, "policy", "give all members the same file", "the members have different policies: %s", list)
	} else if list != "" {
		r.say(Fine, Cluster, "policy", "", everywhere, list)
	}
	if list, ok := issuers.same(); !ok {
		r.say(Hint, Cluster, "peer certificate", "each --peer-ca must have all of them, as while the authority is replaced", "the members' certificates are of different authorities: %s", list)
	}
	clusters, answers := make(map[string]bool), []string(nil)
	for _, s := range r.Servers { // by address: the members of both may have the same names
		if s.Status != nil && (s.Status.ClusterID != "" || s.Status.InMemory) { // a new member may not know it yet
			clusters[cmp.Or(s.Status.ClusterID, s.Status.StartedAt.String())] = true
			answers = append(answers, s.Address+" "+cmp.Or(s.Status.ClusterID, "in memory"))
		}
	}
	if len(clusters) > 1 {
		r.say(Wrong, Cluster, "cluster", "give --endpoints of one cluster only: what is locked in one is free in the other", "several clusters answer: %s", strings.Join(answers, ", "))
		return // what follows would compare them
	}
	leaders, digests := byMember{}, byMember{}
	byStart := make(map[[2]uint64]bool)
	for node, s := range servers {
		if !s.hangs() { // otherwise its status is out of date
			leaders[node] = s.Status.Leader
		}
		if h := s.Health; h != nil && h.Digest != "" {
			digests[node] = h.Digest
			byStart[[2]uint64{h.DigestBegun, h.DigestIndex}] = true
		}
	}
	if list, ok := leaders.same(); !ok {
		r.say(Wrong, Cluster, "leader", "look again in a moment; if it stays so, the members do not all reach each other", "the members name different leaders: %s", list)
	}
	switch list, ok := digests.same(); {
	case len(byStart) != 1: // nothing to compare
	case !ok:
		r.say(Wrong, Cluster, "state", "a disk or memory is damaged, or this is a bug: the member that differs from most stops by itself; replace it", "the members differ in what they hold: %s", list)
	default:
		r.say(Fine, Cluster, "state", "", everywhere, list)
	}
}
