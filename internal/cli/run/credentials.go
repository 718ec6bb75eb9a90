//go:build linux || darwin

package run

import (
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/remote"
)

// renewalAdvice says what to do about credentials that a server no longer accepts.
func renewalAdvice(a *remote.Access) string {
	switch {
	case a.GitHubAudience != "":
		return "check that GitHub's token endpoint responds"
	case a.TokenFile != "":
		return "write a new token to " + a.TokenFile
	case a.BearerToken() != "":
		return "put a new token in " + remote.BearerVariable
	}
	return "renew the certificate"
}

// nestedSettings returns the variables that let the commands under `run` request their own tokens, if
// --github-audience was a flag. They include the other connection settings, so that the tokens go
// to the same servers. An empty value removes a variable.
func nestedSettings(r *remote.Flags) (map[string]string, error) {
	if cmdline.SourceOf(r.FlagSet.Lookup("github-audience")) != cmdline.FromFlag {
		return nil, nil
	}
	c, err := r.Access.AsContext(r.Endpoints)
	if err != nil {
		return nil, err
	}
	variables := map[string]string{remote.BearerVariable: ""}
	for key, value := range c.Values() {
		variables[r.FlagSet.Lookup(key).Annotations[cmdline.EnvAnnotation][0]] = value
	}
	return variables, nil
}
