package doctor

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/distlock/distlock/client"
)

// accessFiles are the settings that name a file which decides who may call. A server reloads them.
var accessFiles = []string{"policy", "tokens", "issuers", "tls-client-ca", "tls-trust-domain"}

// requestRules are the other settings that make one member reject what another accepts, at any load.
var requestRules = []string{"tls-mode", "tls-client-auth", "min-ttl", "max-ttl"}

// Differences returns the settings on which the members disagree, except for the policy. The member
// list shows that.
func Differences(s client.Status) []client.SettingDifference {
	if s.Settings == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Settings.Differences), func(d client.SettingDifference) bool { return d.Name == "policy" })
}

// DescribeDifference says which members have which variant of a setting.
func DescribeDifference(d client.SettingDifference) string {
	var list []string
	files := 0
	for _, v := range d.Variants {
		file := "one file"
		if files > 0 {
			file = "another"
		}
		if v.Value == "" {
			files++
		}
		list = append(list, cmp.Or(v.Value, file)+" on "+strings.Join(v.Members, " and "))
	}
	return "the members differ in --" + d.Name + ": " + strings.Join(list, ", ")
}

// differenceAdvice does not favor the majority, because a revocation may have reached only one member.
func differenceAdvice(d client.SettingDifference) string {
	const copyFile = "copy the current file to every member, which reloads it within ten seconds. " +
		"If the difference remains, look for a failed reload in its log, or restart it with the flag that it lacks"
	switch {
	case d.Name == "tokens":
		return "a revoked token works on any member that still lists it, so " + copyFile
	case d.Name == "expectations":
		return "only the leader's file counts, and any member may become the leader, so " + copyFile
	case slices.Contains(accessFiles, d.Name), d.Name == "peer-ca":
		return copyFile
	}
	return "set the same --" + d.Name + " on all members, and restart those that you changed, one at a time"
}

// checkSettings reports the comparison by the server that compared the most members, because
// another may be cut off from some. It must run after checkIssuers.
func (r *Report) checkSettings(servers map[string]*Server) {
	var best client.Status
	var compared []string
	for _, node := range slices.Sorted(maps.Keys(servers)) {
		s := servers[node].Status
		if s.ClusterID == r.ClusterID && s.Settings != nil && len(s.Settings.Compared) > len(compared) {
			best, compared = *s, s.Settings.Compared
		}
	}
	differences := Differences(best)
	for _, d := range differences {
		if slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.About == Cluster && f.Check == d.Name }) {
			continue // checkIssuers has reported it in more detail
		}
		result := Hint
		if slices.Contains(accessFiles, d.Name) || slices.Contains(requestRules, d.Name) || d.Name == "expectations" {
			result = Wrong
		}
		r.add(result, Cluster, d.Name, differenceAdvice(d), "%s", DescribeDifference(d))
	}
	if len(differences) == 0 && len(compared) > 1 {
		r.add(Fine, Cluster, "settings", "", "tokens, issuers, CAs and limits are the same on %s", strings.Join(compared, ", "))
	}
}
