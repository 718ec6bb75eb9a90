package main

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/internal/auth"
)

func tokenCommand() *cobra.Command {
	return group("token", "Make, list and revoke the tokens of clients",
		tokenNewCommand(), tokenLsCommand(), tokenRevokeCommand())
}

// tokensFlag adds the required flag that names the token file.
func tokensFlag(cmd *cobra.Command, to *string) {
	cmd.Flags().StringVar(to, "tokens", "", "the server's `FILE` of tokens")
	cmd.MarkFlagFilename("tokens")
	bindEnv(cmd.Flags(), "tokens")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if *to == "" {
			return usage("--tokens is needed: the file that the server knows its tokens from")
		}
		return nil
	}
}

func tokenNewCommand() *cobra.Command {
	var path string
	var ttl lifetime
	var rotate bool
	cmd := &cobra.Command{
		Use: "new NAME", Short: "Make a token, and print it once", Args: exactly("NAME"),
		Long: `Make a token for the principal token:NAME, and print it.

The file gets a hash of it only: nobody can print the token again. The file is
made if it is not there. With --rotate the name gets a second token, and both
work until 'distlock token revoke NAME --old'.`,
		Example: `  distlock token new ci --tokens tokens > ci.token
  distlock token new ci --tokens tokens --rotate --ttl 30d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var expires time.Time
			switch {
			case !auth.IsName(args[0]):
				return usage("a token's NAME has letters, digits, '-', '_' and '.', at most 128, and is %.200q", args[0])
			case cmd.Flags().Changed("ttl") && ttl < lifetime(time.Second):
				return usage("--ttl must be at least 1s, and is %v: leave it out for a token that does not expire", time.Duration(ttl))
			case ttl > 0:
				expires = time.Now().Add(time.Duration(ttl))
			}
			catchSIGPIPE() // otherwise the token would be kept, and nobody would know it
			text, entry := auth.NewToken(args[0], expires)
			return auth.AddToken(path, entry, rotate, func() error {
				_, err := fmt.Fprintln(cmd.OutOrStdout(), text)
				return err
			})
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	tokensFlag(cmd, &path)
	cmd.Flags().Var(&ttl, "ttl", "time until it expires (default never)")
	cmd.Flags().BoolVar(&rotate, "rotate", false, "add a second token for a name that has one")
	return cmd
}

// tokenView is a line of a token file, as JSON.
type tokenView struct {
	Name    string    `json:"name"`
	SHA256  string    `json:"sha256"`
	Expires time.Time `json:"expires,omitzero"`
	Expired bool      `json:"expired,omitempty"`
}

var tokenListing = listing[tokenView]{
	key: "tokens", row: tokenRow, name: func(v tokenView) string { return v.Name },
	columns: []column{{"NAME", 12}, {"SHA256", 0}, {"EXPIRES", 0}},
	wide:    []column{{"NAME", 12}, {"SHA256", 0}, {"EXPIRES", 0}},
}

func tokenLsCommand() *cobra.Command {
	var p printer
	var path string
	cmd := &cobra.Command{
		Use: "ls", Short: "List the tokens of a file", Args: noArgs,
		Long: `List the tokens of a file: their names, hashes, and when they expire. The
tokens themselves are nowhere.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.checkFormat(); err != nil {
				return err
			}
			list, err := auth.ReadTokens(path)
			if err != nil {
				return err
			}
			var views []tokenView
			for _, e := range list {
				views = append(views, tokenView{e.Name, hex.EncodeToString(e.Hash[:]), e.Expires.UTC(), e.Expired(time.Now())})
			}
			return tokenListing.write(&p, cmd.OutOrStdout(), infallible(views))
		},
	}
	tokensFlag(cmd, &path)
	return p.addFormat(cmd, listFormats)
}

func tokenRow(v tokenView, wide bool) []string {
	expires := "never"
	if !v.Expires.IsZero() {
		expires = v.Expires.Format(time.RFC3339)
	}
	if v.Expired {
		expires += " (expired)"
	}
	if wide {
		return []string{v.Name, v.SHA256, expires}
	}
	return []string{v.Name, v.SHA256[:12], expires}
}

func tokenRevokeCommand() *cobra.Command {
	var path string
	var old bool
	cmd := &cobra.Command{
		Use: "revoke NAME", Short: "Remove a name's tokens from a file", Args: exactly("NAME"),
		Long: `Remove the tokens of a name from a file. They work until the server reads the
file again.`,
		Example: `  distlock token revoke ci --tokens tokens
  distlock token revoke ci --tokens tokens --old     after a rotation`,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := auth.RevokeToken(path, args[0], old)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "revoked %s of %s\n", counted(n, "token"), printable(args[0]))
			return err
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
			if len(args) == 0 && fromEnvironment(cmd) == nil {
				list, _ := auth.ReadTokens(path)
				for _, e := range list {
					names = append(names, e.Name)
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
	}
	tokensFlag(cmd, &path)
	cmd.Flags().BoolVar(&old, "old", false, "all but the one that was added last")
	return cmd
}
