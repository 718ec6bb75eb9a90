package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock/internal/escape"
)

func whyCommand() *cobra.Command {
	r := &remote{}
	return r.addRead(&cobra.Command{
		Use: "why NAME", Short: "Show what a lock's waiters are waiting for", Args: cmdline.ExactArgs("NAME"),
		Long: `Show the chain of holders and waiters that blocks a lock's waiters, and the
command that recalls the holder at its end.

A holder counts as waiting if its lease or its actor is waiting. The chain stops
at locks that you may not read.`,
		Example: `  distlock lock why orders/42`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			e, err := c.Explain(cmd.Context(), args[0], r.readOptions()...)
			if err != nil {
				return err
			}
			return r.Print(cmd.OutOrStdout(), e, func(w io.Writer) {
				writeWaitTrees(w, e)
				writeRecallAdvice(w, e, r.connectionFlags())
			})
		}),
	}, output.BasicFormats)
}

// waitReasonText holds the short form of each reason, for a table.
var waitReasonText = map[client.WaitReason]string{
	client.WaitHeld: "holder", client.WaitPermits: "permits", client.WaitGrace: "grace period",
	client.WaitDelay: "lock-delay", client.WaitQueue: "queue", client.WaitOtherLock: "another lock",
}

// writeRecallAdvice names the holders that block the waiters, and the commands that recall them.
func writeRecallAdvice(w io.Writer, e client.Explanation, flags []string) {
	if len(e.Waiters) == 0 {
		return
	}
	if holders := holdersAmong(e, e.Cycle); len(holders) > 0 {
		fmt.Fprintf(w, "\nPossible deadlock: the chain leads back to %s.", partyName(holders[0]))
		writeRecallCommands(w, holders, flags)
	}
	switch roots := holdersAmong(e, e.Roots); len(roots) {
	case 0:
	case 1:
		fmt.Fprintf(w, "\nThe chain ends at %s.", partyName(roots[0]))
		writeRecallCommands(w, roots, flags)
	default:
		fmt.Fprintf(w, "\nThe chains end at %d holders.", len(roots))
		writeRecallCommands(w, roots, flags)
	}
}

func holdersAmong(e client.Explanation, parties []int) (holders []client.Party) {
	for _, i := range parties {
		if e.Parties[i].Token != 0 {
			holders = append(holders, e.Parties[i])
		}
	}
	return holders
}

func writeRecallCommands(w io.Writer, holders []client.Party, flags []string) {
	holders = slices.DeleteFunc(holders, func(p client.Party) bool { return p.Recall != nil })
	switch len(holders) {
	case 0:
		fmt.Fprintln(w, " A recall is already in progress.")
	case 1:
		fmt.Fprintln(w, " To recall the lock:")
	default:
		fmt.Fprintln(w, " To recall one of the holds:")
	}
	for _, p := range holders {
		fmt.Fprintln(w, " ", recallCommandLine(p, flags))
	}
}

// recallCommandLine names the token, so that a command pasted later cannot hit the next holder.
func recallCommandLine(p client.Party, flags []string) string {
	args := append([]string{"--token", p.Token.String()}, flags...)
	if strings.HasPrefix(p.Name, "-") {
		args = append(args, "--", p.Name)
	} else {
		args = slices.Insert(args, 0, p.Name)
	}
	for i := range args {
		args[i] = pasteableWord(args[i])
	}
	return "distlock lock recall " + strings.Join(args, " ")
}

// connectionFlags returns the connection flags on the command line, which a suggested command
// needs to reach the same cluster.
func (r *remote) connectionFlags() (args []string) {
	for _, name := range []string{"context", "endpoints", "tls", "tls-ca", "tls-cert", "tls-key", "token-file"} {
		flag := r.flags.Lookup(name)
		switch {
		case cmdline.SourceOf(flag) != cmdline.FromFlag:
		case name == "endpoints":
			args = append(args, "--endpoints", strings.Join(r.endpoints, ","))
		case name == "tls":
			args = append(args, "--tls="+flag.Value.String())
		default:
			args = append(args, "--"+name, flag.Value.String())
		}
	}
	return args
}

// plainWord matches words that no shell interprets. zsh expands a leading "=".
var plainWord = regexp.MustCompile(`^[\w./-][\w./:@,+=-]*$`)

// pasteableWord quotes untrusted text as one word for sh, bash, zsh and fish. Backslashes go outside
// the quotes, because fish interprets them inside. Invisible characters need the $'...' form, which
// is harmless in a shell that lacks it.
func pasteableWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	if !strings.ContainsFunc(word, escape.Hidden) {
		return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(word) + "'"
	}
	var text strings.Builder
	for _, b := range []byte(word) {
		if plainWord.Match([]byte{b}) {
			text.WriteByte(b)
		} else {
			fmt.Fprintf(&text, `\%03o`, b)
		}
	}
	return "$'" + text.String() + "'"
}
