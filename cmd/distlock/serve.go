package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/userfile"
)

type serveFlags struct {
	server.Config
	runAsync    bool
	showVersion bool
	snapshotMiB int64
	logFormat   string
	logLevel    string
	maxWorkers  int
	httpAddress string

	initialCluster, moved, trustDomain []string
	file                               configFile
}

func serveCommand(use string) *cobra.Command {
	f := &serveFlags{}
	cmd := &cobra.Command{
		Use: use, Args: noArgs,
		Example: `  distlock serve --data-dir /var/lib/distlock
  distlock serve --in-memory --port 6000
  distlock serve --config distlock.yaml`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := f.run(cmd)
			var permanent interface{ Permanent() }
			if errors.As(err, &permanent) && exitCode(err) == exitFailed {
				return &exitError{code: exitPermanent, err: err} // a supervisor need not start it again
			}
			return err
		},
	}
	flags := cmd.Flags()
	f.addFile(flags)
	f.add(flags)
	flags.BoolVar(&f.showVersion, "version", false, "print the version")
	flags.BoolFunc("no-version", "do not; the last of the two counts", func(text string) error {
		no, err := strconv.ParseBool(text)
		f.showVersion = !no
		return err
	})
	return cmd
}

// add adds the server's settings: each is a flag, a variable, and a key of the
// configuration file.
func (f *serveFlags) add(flags *pflag.FlagSet) {
	d := server.Defaults()
	flags.SortFlags = false
	flags.StringVar(&f.Address, "address", d.Address, "address to listen on")
	flags.IntVar(&f.Port, "port", 50051, "port to listen on; 0 for any")
	flags.IntVar(&f.MaxConnections, "max-connections", 0, "connections of clients; 0: as files allow")
	flags.IntVar(&f.MaxCalls, "max-calls", d.MaxCalls, "calls and streams at once")
	flags.IntVar(&f.maxWorkers, "max-workers", 5, "requests worked on at once")
	flags.BoolVar(&f.runAsync, "run-async", false, "no such bound; --max-workers is ignored")
	flags.StringVar(&f.DataDir, "data-dir", d.DataDir, "log directory (default distlock-data[-PORT])")
	flags.Int64Var(&f.snapshotMiB, "snapshot-mib", d.SnapshotBytes>>20, "MiB of log between snapshots")
	flags.BoolVar(&f.InMemory, "in-memory", false, "keep nothing on disk")
	flags.StringVar(&f.NodeID, "node-id", "", "name of this member (default n1)")
	flags.StringVar(&f.PeerAddress, "peer-address", "", "other members reach this one at `ADDR`")
	flags.StringVar(&f.PeerListen, "peer-listen", "", "listen for them on `ADDR` instead")
	flags.StringSliceVar(&f.initialCluster, "initial-cluster", nil, "a new cluster's `ID=ADDR`,... of peers")
	flags.StringSliceVar(&f.moved, "moved", nil, "`ID=ADDR`,... of peers, if most have moved")
	flags.StringVar(&f.Join, "join", "", "join the cluster with a member at `ADDR`")
	flags.BoolVar(&f.Learner, "learner", false, "join without a vote")
	flags.StringVar(&f.AdvertiseAddress, "advertise-address", "", "clients reach this node at `ADDR`")
	flags.StringVar(&f.PeerCert, "peer-cert", "", "certificate `FILE` for other members")
	flags.StringVar(&f.PeerKey, "peer-key", "", "its key `FILE`")
	flags.StringVar(&f.PeerCA, "peer-ca", "", "`FILE` of the members' authority")
	flags.BoolVar(&f.InsecurePeers, "insecure-peers", false, "without them, on a network of your own")
	flags.StringVar(&f.TLSCert, "tls-cert", "", "serve clients by TLS: certificate `FILE`")
	flags.StringVar(&f.TLSKey, "tls-key", "", "its key `FILE`")
	flags.StringVar(&f.TLSClientCA, "tls-client-ca", "", "`FILE` of the clients' authority")
	flags.StringSliceVar(&f.trustDomain, "tls-trust-domain", nil, "SPIFFE `DOMAIN`=FILE,... of authorities")
	flags.StringVar(&f.TLSClientAuth, "tls-client-auth", "", "certificates: none, optional or require")
	flags.StringVar(&f.Policy, "policy", "", "`FILE` that says who may do what")
	flags.StringVar(&f.Tokens, "tokens", "", "`FILE` with the hashes of tokens")
	flags.StringVar(&f.AuditLog, "audit-log", "", "`FILE` of the audit; - for standard output")
	flags.StringVar(&f.TLSMode, "tls-mode", "", "optional: plaintext too (default require)")
	durationVar(flags, &f.ElectionTimeout, "election-timeout", "", d.ElectionTimeout, "silence before another leads")
	durationVar(flags, &f.DrainTimeout, "drain-timeout", "", d.DrainTimeout, "time for calls when stopping")
	durationVar(flags, &f.Bounds.MinTTL, "min-ttl", "", d.Bounds.MinTTL, "shortest TTL accepted")
	durationVar(flags, &f.Bounds.MaxTTL, "max-ttl", "", d.Bounds.MaxTTL, "longest TTL accepted")
	flags.IntVar(&f.Bounds.MaxLeases, "max-leases", d.Bounds.MaxLeases, "live leases at most")
	flags.IntVar(&f.Bounds.MaxLocks, "max-locks", d.Bounds.MaxLocks, "existing locks at most")
	flags.IntVar(&f.Bounds.MaxWaiters, "max-waiters", d.Bounds.MaxWaiters, "waiting requests at most")
	flags.StringVar(&f.httpAddress, "http-address", "localhost:50080", "`ADDR`, or none")
	flags.StringSliceVar(&f.HTTPHost, "http-host", nil, "`NAME` that HTTP clients may ask for")
	flags.StringVar(&f.MetricsAddress, "metrics-address", "", "`ADDR` of metrics and health alone")
	flags.BoolVar(&f.Pprof, "pprof", false, "serve Go's profiles by HTTP too")
	flags.StringVar(&f.logFormat, "log-format", "console", "console or json")
	flags.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	flags.VisitAll(func(flag *pflag.Flag) { bindEnv(flags, flag.Name) })
	// A client in the same environment has another certificate.
	flags.SetAnnotation("tls-cert", envAnnotation, []string{"DISTLOCK_SERVER_TLS_CERT"})
	flags.SetAnnotation("tls-key", envAnnotation, []string{"DISTLOCK_SERVER_TLS_KEY"})
}

func (f *serveFlags) run(cmd *cobra.Command) error {
	if show, _ := cmd.Flags().GetBool("show-completion"); show {
		return writeCompletionScript(cmd.OutOrStdout(), cmd.Root(), runningShell())
	}
	if install, _ := cmd.Flags().GetBool("install-completion"); install {
		return installCompletion(cmd, runningShell())
	}
	if f.showVersion {
		fmt.Fprintln(cmd.OutOrStdout(), "distlock "+versionString())
		return nil
	}
	// SIGHUP never ends a server. Catch it before reading files that may change.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	exitFlushTimeout = time.Second
	if errorList := f.resolve(cmd.Flags()); errorList != nil {
		return errorList
	}
	catchSIGPIPE()
	defer f.Logger.Sync()
	restrictUmask()
	s, err := server.New(f.Config)
	if err != nil {
		if all, ok := err.(interface{ Unwrap() []error }); ok {
			return f.file.locate(all.Unwrap())
		}
		return f.file.located(err)
	}
	if os.Getenv("GOGC") == "" {
		setGCPercent()
		go releaseIdleMemory(s.Tidy)
	}
	go func() {
		for range hangups {
			go f.reportConfigChange(cmd.Flags(), f.Logger) // its file system may hang
			s.Reload()
		}
	}()
	return s.Run(cmd.Context())
}

// resolve builds the server's Config from flags, variables and the configuration file, and returns
// all errors.
func (f *serveFlags) resolve(flags *pflag.FlagSet) errorList {
	if wrong := f.file.read(flags); wrong != nil {
		return wrong
	}
	wrong := f.checkNumbers(flags)
	if f.InMemory && (f.file.has("in-memory", "data-dir") || given(flags, "in-memory", "data-dir")) {
		wrong = append(wrong, usage("--in-memory keeps nothing on disk: leave it or --data-dir out"))
	}
	f.SnapshotBytes = f.snapshotMiB << 20
	if !f.runAsync {
		f.MaxWorkers = f.maxWorkers
	}
	if f.HTTPOptional = !flags.Changed("http-address"); f.httpAddress != "none" {
		f.HTTPAddress = f.httpAddress
	}
	var errs [4]error
	f.InitialCluster, errs[0] = byName("initial-cluster", "ID=HOST:PORT", f.initialCluster)
	f.Moved, errs[1] = byName("moved", "ID=HOST:PORT", f.moved)
	f.TLSTrustDomain, errs[2] = byName("tls-trust-domain", "NAME=FILE", f.trustDomain)
	f.Logger, errs[3] = newLogger(f.logFormat, f.logLevel)
	wrong = append(wrong, slices.DeleteFunc(errs[:], func(err error) bool { return err == nil })...)
	f.Version = versionString()
	return f.file.locate(wrong)
}

// checkNumbers refuses a number that is out of bounds, and a zero that is given where it would
// mean the default.
func (f *serveFlags) checkNumbers(flags *pflag.FlagSet) (wrong errorList) {
	switch {
	case f.maxWorkers < 0:
		wrong = append(wrong, usage("--max-workers must not be negative, and is %d", f.maxWorkers))
	case f.maxWorkers == 0 && !f.runAsync:
		wrong = append(wrong, usage("--max-workers must be at least 1, and is %d; --run-async sets no bound", f.maxWorkers))
	}
	if f.snapshotMiB < 1 || f.snapshotMiB > 1<<20 {
		wrong = append(wrong, usage("--snapshot-mib must be from 1 to %d, and is %d", 1<<20, f.snapshotMiB))
	}
	flags.Visit(func(flag *pflag.Flag) {
		switch value := flag.Value.String(); {
		case value == flag.DefValue, flag.Name == "port":
		case flag.Name == "max-workers", flag.Name == "snapshot-mib": // see above
		case value == "0" && flag.DefValue != "0":
			wrong = append(wrong, usage("--%s must be above 0, and is %s", flag.Name, value))
		}
	})
	return wrong
}

// wordBreak matches where a word ends in a name such as TLSClientCA.
var wordBreak = regexp.MustCompile(`([a-z])([A-Z])|([A-Z])([A-Z][a-z])`)

// flagOf returns the flag for a field of server.Config.
func flagOf(field string) string {
	return "--" + strings.ToLower(wordBreak.ReplaceAllString(field, "$1$3-$2$4"))
}

// byName reads a flag with one value for each name.
func byName(flag, form string, given []string) (values map[string]string, err error) {
	for _, m := range given {
		name, value, ok := strings.Cut(m, "=")
		if !ok {
			return nil, usage("--%s must be %s,%s,..., and has %q", flag, form, form, m)
		}
		if values == nil {
			values = make(map[string]string)
		}
		if values[name] != "" {
			return nil, usage("--%s names %s twice", flag, name)
		}
		values[name] = value
	}
	return values, nil
}

// reportConfigChange logs that the configuration file has changed, and whether the server would
// start with it. flags are those that f was resolved with.
func (f *serveFlags) reportConfigChange(flags *pflag.FlagSet, logger *zap.Logger) {
	if f.file.path == "" {
		return
	}
	if text, err := userfile.Read(f.file.path); err == nil && bytes.Equal(text, f.file.text) {
		return
	}
	if wrong := f.recheck(flags); wrong != nil {
		logger.Warn("the configuration file is wrong: the server would not start again", zap.Error(wrong))
		return
	}
	logger.Warn("the configuration file has changed: a restart makes it count", zap.String("file", f.file.path))
}

// recheck returns what a start with the same flags and variables would refuse now.
func (f *serveFlags) recheck(flags *pflag.FlagSet) errorList {
	next, same := &serveFlags{}, pflag.NewFlagSet("", pflag.ContinueOnError)
	next.addFile(same)
	next.add(same)
	flags.Visit(func(flag *pflag.Flag) {
		if same.Lookup(flag.Name) == nil || f.file.has(flag.Name) {
			return
		}
		text := flag.Value.String()
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			text = asList(list.GetSlice())
		}
		same.Set(flag.Name, text) // which it was already
		same.SetAnnotation(flag.Name, sourceAnnotation, flag.Annotations[sourceAnnotation])
	})
	return next.check(same)
}

// check returns the errors that a start would have, as far as they show without one.
func (f *serveFlags) check(flags *pflag.FlagSet) errorList {
	if wrong := f.resolve(flags); wrong != nil {
		return wrong
	}
	return f.file.locate(server.Check(f.Config))
}
