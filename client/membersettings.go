package client

import pb "github.com/distlock/distlock/proto/distlock/v1"

// SettingsComparison covers the settings and files that should be equal on all members.
type SettingsComparison struct {
	// Compared lists the members that reported their settings. A member that does not respond is
	// never part of a difference.
	Compared    []string
	Differences []SettingDifference // empty if the members agree
}

// SettingDifference is a setting on which the members disagree.
type SettingDifference struct {
	Name     string // the server's flag without its dashes, such as "tokens" or "max-ttl"
	Variants []SettingVariant
}

// SettingVariant lists the members that agree with each other on a setting.
type SettingVariant struct {
	Members []string
	Value   string // the setting's value, or "none"; "" for a file, except that the policy has its hash
}

func settingsComparison(c *pb.SettingsComparison) *SettingsComparison {
	if c == nil {
		return nil
	}
	variant := func(v *pb.SettingVariant) SettingVariant {
		return SettingVariant{Members: v.GetMembers(), Value: v.GetValue()}
	}
	difference := func(d *pb.SettingDifference) SettingDifference {
		return SettingDifference{Name: d.GetName(), Variants: mapSlice(d.GetVariants(), variant)}
	}
	return &SettingsComparison{Compared: c.GetCompared(), Differences: mapSlice(c.GetDifferences(), difference)}
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (c SettingsComparison) MarshalJSON() ([]byte, error) {
	return object(listField("compared", c.Compared), listField("differences", c.Differences))
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (d SettingDifference) MarshalJSON() ([]byte, error) {
	return object(field{"name", d.Name}, listField("variants", d.Variants))
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (v SettingVariant) MarshalJSON() ([]byte, error) {
	return object(listField("members", v.Members), field{"value", v.Value})
}
