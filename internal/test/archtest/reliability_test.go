package archtest

import "maps"

// init adds the entries for the reliability suite, which consists of tests and test tools. No
// production code imports these packages.
func init() {
	maps.Copy(allowedImports, map[string][]string{
		"internal/test/check":   {},
		"internal/test/believe": {"client"},
		"internal/test/sim":     {"internal/test/believe", "internal/test/check", "client", "transport", "lease", "lease/machine", "fence"},
		"internal/test/mutants": {},
	})
	allowedTestImports["internal/test/e2e"] = append(allowedTestImports["internal/test/e2e"], "internal/test/check", "internal/test/believe")
	maps.Copy(allowedTestImports, map[string][]string{
		"internal/test/sim":     {"internal/server"},
		"internal/test/believe": {"internal/server"},
	})
}
