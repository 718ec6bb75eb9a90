package contexts

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/pflag"

	"github.com/distlock/distlock/internal/cli/cmdline"
)

// BearerVariable holds a bearer token. It has no flag, because ps shows flags, and no key in a context.
const BearerVariable = "DISTLOCK_BEARER_TOKEN"

const (
	contextVariable   = "DISTLOCK_CONTEXT"
	endpointsVariable = "DISTLOCK_ENDPOINTS"

	// inheritedVariable tells a command under `run` that the run has set contextVariable. It holds the context's name
	// and, after --context, a fingerprint. That context then overrides the variables until a script changes one of them.
	inheritedVariable = "_DISTLOCK_RUN_CONTEXT"
)

var (
	tokenVariables = []string{BearerVariable, "DISTLOCK_TOKEN_FILE", "DISTLOCK_GITHUB_AUDIENCE"}

	// connectionVariables describe one cluster, for the commands and the client libraries.
	connectionVariables = slices.Concat(tokenVariables,
		[]string{endpointsVariable, "DISTLOCK_URL", "DISTLOCK_TLS", "DISTLOCK_TLS_CA", "DISTLOCK_TLS_CERT", "DISTLOCK_TLS_KEY"})
)

// fingerprint identifies the values of the connection variables.
func fingerprint() string {
	hash := sha256.New()
	for _, name := range connectionVariables {
		fmt.Fprintf(hash, "%q", os.Getenv(name))
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:8])
}

// foreignSelector returns the variable that selects another cluster than the context's, or "".
func (c *Context) foreignSelector() string {
	endpoints, name := os.Getenv(endpointsVariable), os.Getenv(contextVariable)
	switch {
	case c.outsider([]string{endpoints}) != "":
		return endpointsVariable
	case endpoints == "" && name != "" && name != c.Name:
		return contextVariable
	}
	return ""
}

// unsetForeignVariables removes the connection variables if they describe another cluster, also for a command
// under `run`. It reports credentials that nothing replaces.
func (c *Context) unsetForeignVariables(flags *pflag.FlagSet) error {
	selector := c.foreignSelector()
	if selector == "" {
		return nil
	}
	hasCredentials := c.TokenFile+c.GitHubAudience+c.Cert != "" || hasTokenFlag(flags) || flags.Changed("tls-cert")
	for _, name := range connectionVariables {
		isCredential := slices.Contains(tokenVariables, name) || name == "DISTLOCK_TLS_CERT"
		if isCredential && !hasCredentials && os.Getenv(name) != "" {
			cmdline.Notify("not using %s for context %q, because %s selects another cluster; to use it, unset %[3]s", name, c.Name, selector)
		}
		if err := os.Unsetenv(name); err != nil {
			return err
		}
	}
	return nil
}
