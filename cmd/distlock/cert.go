package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/internal/pki"
)

func certCommand() *cobra.Command {
	cmd := group("cert", "Make and show certificates",
		certInitCommand(), certServerCommand(), certPeerCommand(), certClientCommand(), certShowCommand())
	cmd.Example = `  distlock cert init
  distlock cert server --host db1.example.com --host 10.0.0.5
  distlock cert client billing
  distlock cert peer n1 --host n1.example.com
  distlock cert show`
	return cmd
}

// certs are the flags of commands that make certificates.
type certs struct {
	dir string
	pki.Options
	hosts []string
}

func (c *certs) add(cmd *cobra.Command, ttl time.Duration) *cobra.Command {
	c.TTL = ttl
	cmd.Flags().Var((*lifetime)(&c.TTL), "ttl", "how long it is valid, as in 90d or 1y")
	c.addDir(cmd)
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if c.TTL == 0 {
			return usage("--ttl must be above 0")
		}
		return nil
	}
	return cmd
}

func (c *certs) addDir(cmd *cobra.Command) {
	cmd.Flags().StringVar(&c.dir, "dir", "pki", "`DIR` of the authority")
	cmd.MarkFlagDirname("dir")
}

// addLeaf adds the flags for the certificate of a server, member or client.
func (c *certs) addLeaf(cmd *cobra.Command, hosts string) *cobra.Command {
	flags := cmd.Flags()
	flags.BoolVar(&c.Renew, "renew", false, "replace the certificate and key that are there")
	if hosts != "" {
		flags.StringSliceVar(&c.hosts, "host", nil, hosts)
		cmd.RegisterFlagCompletionFunc("host", cobra.NoFileCompletions)
	}
	return c.add(cmd, pki.LeafTTL)
}

// leaf makes a certificate with an authority of the directory.
func (c *certs) leaf(do func(*pki.Authority) (pki.Written, error)) (pki.Written, error) {
	a, err := pki.Open(c.dir, c.Options)
	if err != nil {
		return pki.Written{}, c.advise(err)
	}
	w, err := do(a)
	return w, c.advise(err)
}

// here is a command line of `cert` for the same directory.
func (c *certs) here(words string) string {
	text := "distlock cert " + words
	if c.dir != "pki" {
		text += " --dir " + shellWord(c.dir)
	}
	return text
}

// shellWord is a word as a shell takes it.
func shellWord(word string) string {
	if plainName.MatchString(word) {
		return word
	}
	return shellQuote(word)
}

func shellQuote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

// advise adds to an error what to do.
func (c *certs) advise(err error) error {
	again := "init"
	if c.Peers {
		again = "init --peer"
	}
	switch {
	case errors.Is(err, pki.ErrInvalid):
		return usage("%w", err)
	case errors.Is(err, pki.ErrExists) && !c.Renew:
		return fmt.Errorf("%w; --renew replaces it", err)
	case errors.Is(err, pki.ErrMissing) && !c.Renew:
		return fmt.Errorf("%w; '%s' makes an authority", err, c.here(again))
	case errors.Is(err, pki.ErrExpired):
		return fmt.Errorf("%w; '%s' makes a new authority", err, c.here(again+" --rotate"))
	}
	return err
}

// say tells what was written and what one would type next, if anything.
func (c *certs) say(out io.Writer, w pki.Written, next string) {
	if w.Authority != nil {
		c.say(out, *w.Authority, "")
	}
	files := w.Cert
	if w.Key != "" {
		files += " and " + w.Key
	}
	fmt.Fprintf(out, "wrote %s: valid until %s\n", printable(files), w.Until.Format(time.RFC3339))
	if w.Cut {
		fmt.Fprintln(out, "it ends with its authority, before its --ttl")
	}
	for _, file := range w.Aside {
		fmt.Fprintf(out, "what was there is now %s\n", printable(file))
	}
	if next != "" {
		fmt.Fprintln(out, "next: "+printable(next))
	}
}

func certInitCommand() *cobra.Command {
	c := &certs{}
	var rotate, retire bool
	cmd := &cobra.Command{
		Use: "init", Short: "Make an authority, or rotate it", Args: noArgs,
		Long: `Make the authority that signs the certificates of the server and of its clients:
ca.crt, which everybody may have, and ca.key, which signs. With --peer it is that
of the members, peer-ca.crt and peer-ca.key.

To replace an authority, --rotate makes a new one beside the old: ca.crt has both
then, and both are trusted. When all certificates have been renewed, --retire
takes the old one out. --force begins anew: nothing of the old one is trusted any
more, and its files are kept under other names.`,
		Example: `  distlock cert init
  distlock cert init --rotate
  distlock cert init --retire`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var given []string
			for _, name := range []string{"rotate", "retire", "force"} {
				if on, _ := cmd.Flags().GetBool(name); on {
					given = append(given, "--"+name)
				}
			}
			if len(given) > 1 {
				return usage("%s do not go together", strings.Join(given, " and "))
			}
			if retire && cmd.Flags().Changed("ttl") {
				return usage("--retire makes no certificate, and takes no --ttl")
			}
			peer, next := "", "server --host HOST"
			if c.Peers {
				peer, next = " --peer", "peer NODE --host HOST"
			}
			var w pki.Written
			var err error
			next = c.here(next)
			switch {
			case rotate:
				w, err = pki.Rotate(c.dir, c.Options)
				next = fmt.Sprintf("copy %s to all who use it, then renew each certificate with --renew", w.Cert)
			case retire:
				w, err = pki.Retire(c.dir, c.Options)
				next = fmt.Sprintf("copy %s to all who use it", w.Cert)
			default:
				w, err = pki.Init(c.dir, c.Options)
			}
			switch {
			case errors.Is(err, pki.ErrExists):
				return fmt.Errorf("%w; '%s' replaces the authority step by step, --force at once", err, c.here("init"+peer+" --rotate"))
			case err != nil:
				return c.advise(err)
			}
			c.say(cmd.OutOrStdout(), w, next)
			return nil
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&c.Peers, "peer", false, "the authority of the members")
	flags.BoolVar(&rotate, "rotate", false, "make a new one beside the old")
	flags.BoolVar(&retire, "retire", false, "take the old ones out of ca.crt")
	flags.BoolVar(&c.Force, "force", false, "make a new one, and move the old one aside")
	return c.add(cmd, pki.AuthorityTTL)
}

func certServerCommand() *cobra.Command {
	c := &certs{}
	return c.addLeaf(&cobra.Command{
		Use: "server --host HOST", Short: "Make a server's certificate", Args: noArgs,
		Long: `Make server.crt and server.key, with which a server shows its clients who it is.
It has the hosts of --host and no others: name all by which clients reach the
server, localhost too. A new one that is made with --renew keeps the hosts of the
old one, unless others are given.`,
		Example: `  distlock cert server --host db1.example.com --host 10.0.0.5
  distlock cert server --host localhost --host 127.0.0.1 --host ::1
  distlock cert server --renew`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(c.hosts) == 0 && !c.Renew {
				return usage("say with --host by which names and addresses clients reach the server")
			}
			w, err := c.leaf(func(a *pki.Authority) (pki.Written, error) { return a.Server(c.hosts) })
			if err != nil {
				return err
			}
			next := c.here("client NAME")
			if c.Renew {
				next = "copy both to the server"
			}
			c.say(cmd.OutOrStdout(), w, next)
			return nil
		},
	}, "DNS name or IP address of the server; repeatable")
}

func certPeerCommand() *cobra.Command {
	c := &certs{}
	c.Peers = true
	return c.addLeaf(&cobra.Command{
		Use: "peer NODE --host HOST", Short: "Make the certificate of a member of a cluster", Args: exactly("NODE"),
		Long: `Make NODE.crt and NODE.key, which members show each other. The certificate has
the member's name, as distlock://peer/NODE, and the hosts of --host: that of its
--peer-address must be one of them. Members have an authority of their own,
peer-ca.crt and peer-ca.key, so that no client's certificate passes as a
member's. It is made when it is first needed.`,
		Example: `  distlock cert peer n1 --host n1.example.com
  distlock cert peer n1 --renew`,
		RunE: func(cmd *cobra.Command, args []string) error {
			w, err := c.leaf(func(a *pki.Authority) (pki.Written, error) { return a.Peer(args[0], c.hosts) })
			if err != nil {
				return err
			}
			address := "HOST:PORT"
			if len(c.hosts) > 0 {
				address = net.JoinHostPort(c.hosts[0], "PORT")
			}
			next := "copy both to the member, and send it SIGHUP"
			if !c.Renew {
				next = fmt.Sprintf("distlock serve --node-id %s --peer-address %s", args[0], address)
			}
			c.say(cmd.OutOrStdout(), w, next)
			if !c.Renew {
				fmt.Fprintf(cmd.OutOrStdout(), "  --peer-cert %s --peer-key %s --peer-ca %s\n", shellWord(w.Cert), shellWord(w.Key), shellWord(filepath.Join(c.dir, "peer-ca.crt")))
			}
			return nil
		},
	}, "DNS name or IP address of its --peer-address; repeatable")
}

func certClientCommand() *cobra.Command {
	c := &certs{}
	return c.addLeaf(&cobra.Command{
		Use: "client NAME", Short: "Make a client's certificate", Args: exactly("NAME"),
		Long: `Make NAME.crt and NAME.key, with which a client says who it is. NAME is a DNS
name, or a SPIFFE ID; the files have the last part of that as their name.`,
		Example: `  distlock cert client billing
  distlock cert client spiffe://example.org/ns/prod/billing`,
		RunE: func(cmd *cobra.Command, args []string) error {
			w, err := c.leaf(func(a *pki.Authority) (pki.Written, error) { return a.Client(args[0]) })
			if err != nil {
				return err
			}
			c.say(cmd.OutOrStdout(), w, "copy both to the client, with "+filepath.Join(c.dir, "ca.crt"))
			return nil
		},
	}, "")
}

func certShowCommand() *cobra.Command {
	var p printer
	c := &certs{}
	cmd := &cobra.Command{
		Use: "show [FILE]", Short: "Show what certificates are, and how long they are valid", Args: atMostOne("FILE"),
		Long: `Show the certificates of a directory, or of a file: what each is for, its names,
how long it is valid, and whether the key beside it is its own.

Exit codes: 0 all can be used; 1 one has expired, is with another's key, or is
missing beside its key.`,
		Example: `  distlock cert show
  distlock cert show pki/server.crt
  distlock cert show -o json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := p.checkFormat(); err != nil {
				return err
			}
			var infos []pki.Info
			var err error
			now := time.Now()
			switch {
			case len(args) == 0:
				infos, err = pki.ShowDir(c.dir, now)
			case cmd.Flags().Changed("dir"):
				return usage("give a FILE or --dir, not both")
			default:
				infos, err = pki.Show(args[0], now)
			}
			if err != nil {
				return c.advise(err)
			}
			if len(args) == 0 || p.output != "table" {
				return cmp.Or(certListing.write(&p, cmd.OutOrStdout(), infallible(infos)), certTrouble(infos))
			}
			return cmp.Or(p.print(cmd.OutOrStdout(), infos, func(w io.Writer) {
				for _, i := range infos {
					showCert(w, i)
				}
			}), certTrouble(infos))
		},
	}
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return []cobra.Completion{"crt", "pem"}, cobra.ShellCompDirectiveFilterFileExt
	}
	c.addDir(cmd)
	return p.addFormat(cmd, wideFormats)
}

// certTrouble is an error that names the certificates that cannot be used.
func certTrouble(infos []pki.Info) error {
	var bad []string
	for _, i := range infos {
		if i.State != pki.StateValid && i.State != pki.StateNotYet {
			bad = append(bad, fmt.Sprintf("%s: %s", printable(i.File), i.State))
		}
	}
	if len(bad) == 0 {
		return nil
	}
	return errors.New(strings.Join(bad, "; "))
}

var certListing = listing[pki.Info]{
	key: "certificates", row: certRow,
	columns: []column{{"FILE", 12}, {"KIND", 0}, {"NAMES", 12}, {"DAYS", 0}, {"STATE", 0}},
	wide: []column{{"FILE", 12}, {"KIND", 0}, {"NAMES", 12}, {"DAYS", 0}, {"STATE", 0}, {"FROM", 0}, {"UNTIL", 0},
		{"ISSUER", 8}, {"KEY", 8}, {"FINGERPRINT", 16}},
}

func certRow(i pki.Info, wide bool) []string {
	days, from, until := "-", "-", "-"
	if !i.Until.IsZero() {
		days, from, until = strconv.Itoa(i.DaysLeft), i.From.Format(time.RFC3339), i.Until.Format(time.RFC3339)
	}
	row := []string{i.File, string(i.Kind), dash(strings.Join(i.Names, " ")), days, string(i.State)}
	if wide {
		return append(row, from, until, dash(i.Issuer), dash(i.KeyFile), dash(i.Fingerprint))
	}
	return row
}

// showCert writes all that is known of a certificate.
func showCert(w io.Writer, i pki.Info) {
	fmt.Fprintf(w, "%s: %s, %s, %s left\n", printable(i.File), i.Kind, i.State, counted(max(i.DaysLeft, 0), "day"))
	for _, line := range [][2]string{
		{"names", strings.Join(i.Names, " ")},
		{"issuer", i.Issuer},
		{"from", i.From.Format(time.RFC3339)},
		{"until", i.Until.Format(time.RFC3339)},
		{"sha256", i.Fingerprint},
		{"key", dash(i.KeyFile)},
	} {
		fmt.Fprintf(w, "  %-7s %s\n", line[0], printable(line[1]))
	}
}
