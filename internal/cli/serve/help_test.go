package serve

import (
	"slices"
	"testing"

	"github.com/spf13/pflag"
)

func TestEverySettingIsInOneGroup(t *testing.T) {
	var grouped, settings []string
	for _, group := range flagGroups {
		grouped = append(grouped, group.Names...)
	}
	settingFlags().VisitAll(func(flag *pflag.Flag) {
		settings = append(settings, flag.Name)
		if !slices.Contains(grouped, flag.Name) {
			t.Errorf("--%s is in no group: add it to flagGroups in help.go", flag.Name)
		}
	})
	if len(grouped) > len(settings) {
		t.Errorf("flagGroups = %q, want each of %q once", grouped, settings)
	}
}
