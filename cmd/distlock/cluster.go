package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
)

func clusterCommand() *cobra.Command {
	return group("cluster", "See and change the cluster, back it up",
		clusterStatusCommand(), clusterMembersCommand(), clusterAddCommand(), clusterPromoteCommand(), clusterRemoveCommand(),
		clusterTransferCommand(), clusterBackupCommand(), clusterRestoreCommand(), clusterRecoverCommand())
}

// memberRows is a row for each member, with how far it is behind the furthest.
func memberRows(s client.Status) (rows [][]string) {
	furthest := uint64(0)
	for _, m := range s.Members {
		furthest = max(furthest, m.AppliedIndex)
	}
	for _, m := range s.Members {
		role, healthy, lag := m.Role, "yes", "-"
		if m.Leader {
			role += ", leader"
		}
		if !m.Healthy {
			healthy = "no"
		}
		if m.AppliedIndex > 0 {
			lag = strconv.FormatUint(furthest-m.AppliedIndex, 10)
		}
		rows = append(rows, []string{m.ID, role, healthy, lag, dash(m.Version), dash(m.ClientAddress), dash(m.PeerAddress)})
	}
	return rows
}

var memberColumns = []column{{"NODE", 8}, {"ROLE", 0}, {"UP", 0}, {"LAG", 0}, {"VERSION", 6}, {"CLIENTS", 10}, {"PEERS", 10}}

// exitDegraded is the exit code of `cluster status` when there is a leader, and a
// member is not healthy, or judges by another policy.
const exitDegraded = 3

func clusterStatusCommand() *cobra.Command {
	r := &remote{}
	return r.addOutput(&cobra.Command{
		Use: "status", Short: "Show the state of a server and its cluster", Args: noArgs,
		Long: `Show the state of a server and its cluster, as the endpoint has it that knows
most. UP says whether a member answers and has caught up, LAG how many log
entries it is behind.

Exit codes: 0 every member is up; 1 there is no leader, or no server answers;
3 there is a leader, and a member is not up or has another policy.`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
			s, err := c.Admin().Status(cmd.Context())
			if err != nil {
				return err
			}
			rows := memberRows(s)
			err = r.print(cmd.OutOrStdout(), s, func(w io.Writer) {
				durability := "durable"
				if s.InMemory {
					durability = "in memory"
				}
				level := ""
				if s.Level > 0 {
					level = fmt.Sprintf(", level %d", s.Level)
				}
				fmt.Fprintf(w, "distlock %s, up %s, %s%s; term %d, last token %d\n", s.Version, ago(s.StartedAt), durability, level, s.Term, s.LastToken)
				fmt.Fprintf(w, "%s, %s, %d waiting\n", counted(int(s.Leases), "lease"), counted(int(s.Locks), "lock"), s.Waiters)
				if s.Restored != nil {
					made := "restored %s from a backup of cluster %s\n"
					if s.Restored.BackupAt.IsZero() {
						made = "recovered %s from a member of cluster %s\n"
					}
					fmt.Fprintf(w, made, s.Restored.At.Local().Format(time.DateTime), s.Restored.ClusterID)
					if left := s.Restored.GraceRemaining; left > 0 {
						fmt.Fprintf(w, "no lock is granted for %s more, until %s: clients of the old cluster may still hold it\n", short(left), time.Now().Add(left).Format(time.DateTime))
					}
				}
				columns(w, memberColumns, rows)
			})
			var down, policies []string
			different := make(map[string]struct{})
			for _, m := range s.Members {
				if !m.Healthy {
					down = append(down, m.ID)
				}
				if m.Version != "" { // it answers
					different[m.Policy] = struct{}{}
					policies = append(policies, m.ID+" "+cmp.Or(m.Policy, "none"))
				}
			}
			switch {
			case err != nil:
			case s.Leader == "":
				return errors.New("there is no leader")
			case len(down) > 0:
				return &exitError{code: exitDegraded, err: fmt.Errorf("not up: %s", strings.Join(down, ", "))}
			case len(different) > 1:
				return &exitError{code: exitDegraded, err: fmt.Errorf("the members have different policies (%s): give all the same file", strings.Join(policies, ", "))}
			}
			return err
		}),
	}, basicFormats)
}

func clusterMembersCommand() *cobra.Command {
	r := &remote{}
	return r.addOutput(&cobra.Command{
		Use: "members", Short: "List the members", Args: noArgs,
		Long: `List the members. UP says whether a member answers and has caught up, DISK
which data directory it has: a name with another one is another member.`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
			s, err := c.Admin().Status(cmd.Context())
			if err != nil {
				return err
			}
			rows := memberRows(s)
			for i, m := range s.Members {
				rows[i] = append(rows[i], dash(m.Incarnation[:min(8, len(m.Incarnation))]))
			}
			return r.print(cmd.OutOrStdout(), map[string]any{"members": s.Members}, func(w io.Writer) {
				columns(w, append(slices.Clip(memberColumns), column{"DISK", 0}), rows)
			})
		}),
	}, basicFormats)
}

// memberCommand returns a command that makes one change to the cluster and prints the result.
func memberCommand(use, short, example string, args cobra.PositionalArgs, do func(context.Context, *client.Client, []string) (string, error)) *cobra.Command {
	r := &remote{}
	return r.add(&cobra.Command{
		Use: use, Short: short, Example: example, Args: args,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			said, err := do(cmd.Context(), c, args)
			if err == nil {
				fmt.Fprintln(cmd.OutOrStdout(), said)
			}
			return err
		}),
	})
}

func clusterAddCommand() *cobra.Command {
	return memberCommand("add ID PEER-ADDRESS", "Add a node that waits as a learner, or tell where a member is now",
		"  distlock cluster add n2 10.0.0.2:50052", exactly("ID", "PEER-ADDRESS"),
		func(ctx context.Context, c *client.Client, args []string) (string, error) {
			if _, _, err := net.SplitHostPort(args[1]); err != nil {
				return "", usage("PEER-ADDRESS must be HOST:PORT, and is %q", args[1])
			}
			return fmt.Sprintf("%s at %s is a member", args[0], args[1]), c.Admin().AddMember(ctx, args[0], args[1])
		})
}

func clusterPromoteCommand() *cobra.Command {
	return memberCommand("promote ID", "Give a learner that has caught up its vote", "  distlock cluster promote n2", exactly("ID"),
		func(ctx context.Context, c *client.Client, args []string) (string, error) {
			return args[0] + " is a voter", c.Admin().PromoteMember(ctx, args[0])
		})
}

func clusterRemoveCommand() *cobra.Command {
	return memberCommand("remove ID", "Take a node out; it stops serving", "  distlock cluster remove n2", exactly("ID"),
		func(ctx context.Context, c *client.Client, args []string) (string, error) {
			s, err := c.Admin().Status(ctx)
			if err != nil {
				return "", err
			}
			var ids []string
			for _, m := range s.Members {
				ids = append(ids, m.ID)
			}
			if !slices.Contains(ids, args[0]) { // the API takes it for a repeat
				return "", fmt.Errorf("there is no member %s: the members are %s", args[0], strings.Join(ids, ", "))
			}
			return args[0] + " is no member", c.Admin().RemoveMember(ctx, args[0])
		})
}

func clusterTransferCommand() *cobra.Command {
	return memberCommand("transfer [ID]", "Make another voter lead", "  distlock cluster transfer n2", atMostOne("ID"),
		func(ctx context.Context, c *client.Client, args []string) (string, error) {
			leader, err := c.Admin().TransferLeadership(ctx, optionalArg(args))
			return leader + " leads", err
		})
}
