package transport

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// CompareSettings returns the settings on which members disagree. Each setting is compared among
// the members that report it, so that neither an outage nor an upgrade looks like a difference.
// After redactSettings, anyone may see the result: it says which members agree, and contains no Setting.Digest.
func CompareSettings(members []lease.Member) *pb.SettingsComparison {
	out := &pb.SettingsComparison{}
	reported := make(map[string]map[string]lease.Setting) // by name, then by member
	report := func(name, member string, s lease.Setting) {
		if reported[name] == nil {
			reported[name] = make(map[string]lease.Setting)
		}
		reported[name][member] = s
	}
	for _, m := range members {
		if m.Version != "" { // it responds
			report("policy", m.ID, lease.Setting{Value: cmp.Or(m.Policy, "none")})
		}
		if len(m.Settings) > 0 {
			out.Compared = append(out.Compared, m.ID)
		}
		for name, s := range m.Settings {
			report(name, m.ID, s)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(reported)) {
		if variants := variantsOf(reported[name]); len(variants) > 1 {
			out.Differences = append(out.Differences, &pb.SettingDifference{Name: name, Variants: variants})
		}
	}
	return out
}

// redactSettings hides the prefixes of --metrics-groups from a caller that may not read the metrics.
func (c *caller) redactSettings(settings *pb.SettingsComparison) {
	for _, d := range settings.GetDifferences() {
		if d.GetName() != "metrics-groups" || c.mayAdminister() == nil {
			continue
		}
		for i, v := range d.GetVariants() {
			if v.GetValue() != "none" {
				v.Value = "hidden list " + strconv.Itoa(i+1)
			}
		}
	}
}

// variantsOf groups the members that have the same setting.
func variantsOf(byMember map[string]lease.Setting) (list []*pb.SettingVariant) {
	variants := make(map[lease.Setting]*pb.SettingVariant)
	for _, member := range slices.Sorted(maps.Keys(byMember)) {
		s := byMember[member]
		if variants[s] == nil {
			variants[s] = &pb.SettingVariant{Value: s.Value}
			list = append(list, variants[s])
		}
		variants[s].Members = append(variants[s].Members, member)
	}
	return list
}
