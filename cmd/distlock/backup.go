package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server"
)

func clusterBackupCommand() *cobra.Command {
	r := &remote{}
	var dir string
	cmd := r.add(&cobra.Command{
		Use: "backup FILE", Short: "Write a consistent copy of everything while the server serves", Args: exactly("FILE"),
		Long: `Write a consistent copy of everything while the server serves, or, with
--data-dir, of what a stopped server's directory has.

FILE appears whole, checked and synced, or not at all; what it was is replaced.
A FILE that is no regular file is written to as it comes, and so is standard
output, which is "-".`,
		Example: "  distlock cluster backup /backup/distlock-$(date +%F)\n" +
			"  distlock cluster backup - | ssh backup 'cat >distlock.backup'\n" +
			"  distlock cluster backup saved --data-dir distlock-data",
		RunE: func(cmd *cobra.Command, args []string) error {
			from := func(to io.Writer) error {
				restrictUmask()
				_, err := server.BackupDirectory(dir, to, versionString(), time.Now())
				return err
			}
			if dir == "" {
				c, err := r.dial()
				if err != nil {
					return err
				}
				defer c.Close()
				from = func(to io.Writer) error { return c.Admin().Backup(cmd.Context(), to) }
			}
			info, said, err := backup(cmd, args[0], from)
			if err != nil {
				return err
			}
			fmt.Fprintf(said, "%s: cluster %s, %s, %s, last token %d\n", args[0], info.ClusterID, counted(int(info.Leases), "lease"), counted(int(info.Locks), "lock"), info.LastToken)
			return nil
		},
	})
	cmd.Flags().StringVar(&dir, "data-dir", "", "of a stopped server, to back up instead")
	return cmd
}

// backup writes a backup to file. It also returns where to print the summary, which must not end
// up in a streamed backup.
func backup(cmd *cobra.Command, file string, from func(io.Writer) error) (info server.BackupInfo, said io.Writer, err error) {
	said = cmd.OutOrStdout()
	if file == "-" {
		info, err = streamBackup(cmd.OutOrStdout(), from)
		return info, cmd.ErrOrStderr(), err
	}
	_, err = os.Lstat(file)
	if errors.Is(err, os.ErrNotExist) {
		info, err = backupFile(file, from)
		return info, said, err
	}
	at, err := os.Stat(file)
	switch {
	case err != nil:
		return info, said, err
	case at.IsDir():
		return info, said, usage("FILE must be a file, and %s is a directory", file)
	case !at.Mode().IsRegular():
		out, err := os.OpenFile(file, os.O_WRONLY, 0)
		if err != nil {
			return info, said, err
		}
		info, err = streamBackup(out, from)
		return info, cmd.ErrOrStderr(), errors.Join(err, out.Close())
	}
	if file, err = filepath.EvalSymlinks(file); err == nil { // a link goes on to name the same file
		info, err = backupFile(file, from)
	}
	return info, said, err
}

// backupFile writes a file that appears whole, checked and synced, or not at all.
func backupFile(file string, from func(io.Writer) error) (info server.BackupInfo, err error) {
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".part-")
	if err != nil {
		return info, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := from(f); err != nil {
		return info, err
	}
	if err := f.Sync(); err != nil {
		return info, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return info, err
	}
	if info, err = server.CheckBackup(f); err != nil {
		return info, err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return info, err
	}
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return info, err
	}
	return info, errors.Join(dir.Sync(), dir.Close())
}

// streamBackup checks a backup while it is written.
func streamBackup(to io.Writer, from func(io.Writer) error) (info server.BackupInfo, err error) {
	in, out := io.Pipe()
	checked := make(chan error, 1)
	go func() {
		var err error
		info, err = server.CheckBackup(in)
		in.CloseWithError(err) // fails further writes
		checked <- err
	}()
	err = from(io.MultiWriter(to, out))
	out.CloseWithError(err)
	if wrong := <-checked; err == nil {
		err = wrong
	}
	return info, err
}

func clusterRestoreCommand() *cobra.Command {
	var cfg server.RestoreConfig
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Make a data directory of a backup: a history of its own", Args: exactly("FILE"),
		Long: `Make a data directory of a backup, for a server to start on. FILE may be "-",
for standard input.

The cluster that the backup was taken of may have gone on: the new one has
another id, all leases have ended, and its tokens go on far above. Give the
highest token that any resource has seen with --above if it could be higher.

Clients of the old cluster may still hold locks, also ones that the backup does
not know. So the new one grants none until the longest TTL has passed, counted
from its first start. If all holders are stopped, --holders-stopped skips that.

Restore on one machine only: each restored directory is a server alone, and
would grant the same locks. The others join it with empty directories and --join.`,
		Example: "  distlock cluster restore /backup/distlock-2026-11-23 --data-dir distlock-data",
		RunE: func(cmd *cobra.Command, args []string) error {
			if dir, set := os.LookupEnv("DISTLOCK_DATA_DIR"); set && dir == "" && !cmd.Flags().Changed("data-dir") { // as the server does
				return usage("DISTLOCK_DATA_DIR is empty: say with --data-dir into which directory to restore")
			}
			f := os.Stdin
			if args[0] != "-" {
				var err error
				if f, err = os.Open(args[0]); err != nil {
					return err
				}
				defer f.Close()
			} else if terminalWidth(f) > 0 {
				return usage("FILE is -, and standard input is a terminal: pipe a backup into it")
			}
			cfg.From, cfg.Now = f, time.Now()
			restrictUmask()
			if several, _ := filepath.Glob("distlock-data-*"); len(several) > 0 && !cmd.Flags().Changed("data-dir") {
				return usage("servers on several ports have data here: say with --data-dir into which directory, distlock-data or %s", several[0])
			}
			res, err := server.Restore(cfg)
			if err != nil {
				return fmt.Errorf("%s was not restored: %w", args[0], err)
			}
			showRestored(cmd.OutOrStdout(), cfg.Dir, res, fmt.Sprintf("restored %s into %s: cluster %s, tokens above %d", args[0], cfg.Dir, res.NewClusterID, res.TokensAbove))
			fmt.Fprintln(cmd.OutOrStdout(), "it is a server alone: to add others, start them with empty directories and --join, not with this backup")
			return nil
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.Dir, "data-dir", "distlock-data", "directory to make")
	flags.BoolVar(&cfg.Force, "force", false, "move aside what the directory has")
	flags.StringVar(&cfg.NodeID, "node-id", "n1", "name of the node")
	return addRestoreFlags(cmd, &cfg)
}

func clusterRecoverCommand() *cobra.Command {
	var cfg server.RestoreConfig
	cmd := &cobra.Command{
		Use: "recover --data-dir DIR", Short: "Make a lone survivor's data directory a cluster of its own", Args: noArgs,
		Long: `Make the data directory of a member a cluster of its own, with that one member:
for when most of the members are lost for good. Run it on the one that is
furthest, with no server running on it, and never start the others again but
with empty directories and --join.

It begins a history of its own, as restore does: another cluster id, all leases
have ended, tokens go on far above. What the lost members had acknowledged and
this one has not received is lost. The old data is kept, aside. No lock is
granted until the longest TTL has passed, as after restore, unless all holders
are stopped and --holders-stopped says so.`,
		Example: "  distlock cluster recover --data-dir distlock-data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Dir == "" {
				return usage("--data-dir must say which directory to recover")
			}
			cfg.Now = time.Now()
			restrictUmask()
			res, err := server.Recover(cfg)
			if err != nil {
				return fmt.Errorf("%s was not recovered: %w", cfg.Dir, err)
			}
			showRestored(cmd.OutOrStdout(), cfg.Dir, res, fmt.Sprintf("%s is node %s of cluster %s, alone: tokens above %d", cfg.Dir, res.NodeID, res.NewClusterID, res.TokensAbove))
			return nil
		},
	}
	cmd.Flags().StringVar(&cfg.Dir, "data-dir", "", "directory of the survivor")
	return addRestoreFlags(cmd, &cfg)
}

// addRestoreFlags adds the flags that restore and recover share.
func addRestoreFlags(cmd *cobra.Command, cfg *server.RestoreConfig) *cobra.Command {
	flags := cmd.Flags()
	flags.Uint64Var((*uint64)(&cfg.Above), "above", 0, "every new token is above it")
	flags.BoolVar(&cfg.HoldersStopped, "holders-stopped", false, "grant locks at once: all clients that held locks of the old cluster are stopped")
	flags.StringVar(&cfg.PeerAddress, "peer-address", "", "HOST:PORT where other members will reach it")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if cfg.Above > fence.MaxToken {
			return usage("--above must be at most %d, and is %d", fence.MaxToken, cfg.Above)
		}
		return nil
	}
	return cmd
}

// showRestored writes a summary, and what the operator must know about the new cluster.
func showRestored(out io.Writer, dir string, res server.RestoreResult, summary string) {
	if res.MovedTo != "" {
		fmt.Fprintf(out, "what %s had is now in %s\n", dir, res.MovedTo)
	}
	fmt.Fprintf(out, "%s, %s ended\n", summary, counted(int(res.Leases), "lease"))
	if res.Grace > 0 {
		fmt.Fprintf(out, "it grants no lock until %s after its first start, because clients of the old cluster may still hold locks: "+
			"distlock lock release NAME --force frees one earlier, and --holders-stopped skips the wait\n", short(res.Grace))
	}
	if res.Grace > server.Defaults().Bounds.MaxTTL {
		cause := "a lock was lately held"
		if res.LongestLock != "" {
			cause = printable(res.LongestLock) + " was held"
		}
		fmt.Fprintf(out, "the wait is that long because %s with that TTL: the original protocol allows up to 100 years, whatever --max-ttl says\n", cause)
	}
	if res.Grace > 0 && res.Unread != nil {
		fmt.Fprintf(out, "the data that was moved aside could not be read, so TTLs over %s in it are not known: "+
			"if clients used any, stop their holders, or wait that long before you start the server\n", short(res.Grace))
	}
}
