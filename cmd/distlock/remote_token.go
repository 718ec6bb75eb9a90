package main

import (
	"context"
	"errors"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/actions"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/contexts"
)

// checkTokenFlags rejects two sources for one token.
func (a *access) checkTokenFlags() error {
	if a.tokenFile != "" && a.githubAudience != "" {
		return cmdline.Usage("--token-file and --github-audience cannot be combined, also as variables; remove one%s",
			contexts.Origin(a.flags, "token-file", "github-audience"))
	}
	return nil
}

// githubToken requests a token for the GitHub Actions job that the command runs in.
func (a *access) githubToken(ctx context.Context) (string, error) {
	source, err := actions.FromEnvironment(a.githubAudience)
	if err != nil {
		return "", cmdline.Usage("--github-audience: %w%s", err, contexts.Origin(a.flags, "github-audience"))
	}
	return source.Token(ctx)
}

// renewalAdvice says what to do about credentials that a server no longer accepts.
func (a *access) renewalAdvice() string {
	switch {
	case a.githubAudience != "":
		return "check that GitHub's token endpoint responds"
	case a.tokenFile != "":
		return "write a new token to " + a.tokenFile
	}
	return "renew the certificate"
}

// onClientWarning prints the client's warnings that concern no particular lock.
func (r *remote) onClientWarning(w client.Warning) {
	switch {
	case !errors.Is(w.Err, client.ErrTokenExpiring):
		r.notifyNoServer(w)
	case r.warnedExpiry.Swap(w.Deadline.Unix()) == w.Deadline.Unix(): // some commands open several clients
	case r.access.tokenFile != "" && actions.Available():
		cmdline.Notify("warning: %v, or use --github-audience instead of the file", w.Err)
	default:
		cmdline.Notify("warning: %v", w.Err)
	}
}

// nestedSettings returns the variables that let the commands under `run` request their own tokens, if
// --github-audience was a flag. They include the other connection settings, so that the tokens go
// to the same servers. An empty value removes a variable.
func (r *remote) nestedSettings() (map[string]string, error) {
	if cmdline.SourceOf(r.flags.Lookup("github-audience")) != cmdline.FromFlag {
		return nil, nil
	}
	c, err := r.access.asContext(r.endpoints)
	if err != nil {
		return nil, err
	}
	variables := make(map[string]string)
	for key, value := range c.Values() {
		variables[r.flags.Lookup(key).Annotations[cmdline.EnvAnnotation][0]] = value
	}
	return variables, nil
}
