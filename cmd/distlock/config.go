package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func configCommand() *cobra.Command {
	return group("config", "Check and show the server's settings", configCheckCommand(), configShowCommand())
}

func configCheckCommand() *cobra.Command {
	f := &serveFlags{}
	cmd := &cobra.Command{
		Use: "check FILE", Short: "Look for mistakes in a configuration file", Args: exactly("FILE"),
		Long: `Look for mistakes in a configuration file, as 'distlock serve --config FILE'
would with the same flags and variables. The files that it names are read too.
Whether an address is this machine's, and free, is only seen at a start.

Nothing is changed, and no server is started or asked.`,
		Example: `  distlock config check distlock.yaml
  distlock config check distlock.yaml --node-id n2`,
		RunE: func(cmd *cobra.Command, args []string) error {
			f.file.path = args[0]
			if wrong := f.check(cmd.Flags()); wrong != nil {
				return &exitError{code: exitFailed, err: wrong}
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s: good, %s\n", printable(args[0]), counted(f.file.keys, "setting"))
			return err
		},
	}
	f.add(cmd.Flags())
	return cmd
}

func configShowCommand() *cobra.Command {
	var p printer
	var all bool
	f := &serveFlags{}
	cmd := &cobra.Command{
		Use: "show", Short: "Show the settings that the server would have, and where from", Args: noArgs,
		Long: `Show the settings that 'distlock serve' would have with the same flags,
variables and configuration file, and where each comes from.

With -o yaml it is a configuration file that has the same effect.`,
		Example: `  distlock config show --config distlock.yaml
  DISTLOCK_MAX_LEASES=5000 distlock config show --port 6000 -o yaml`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.checkFormat(); err != nil {
				return err
			}
			flags := cmd.Flags()
			if wrong := f.resolve(flags); wrong != nil {
				return wrong
			}
			values, rows := make(map[string]any), [][]string(nil)
			settings().VisitAll(func(known *pflag.Flag) {
				flag := flags.Lookup(known.Name)
				switch {
				case !flag.Changed && !all:
				case flag.Name == "data-dir" && f.InMemory: // is not used
				case flag.Name == "http-address" && !flag.Changed && p.output != "table": // given, it would have to be free
				default:
					value, text := valueOf(flag), flag.Value.String()
					if list, ok := value.([]string); ok {
						text = strings.Join(list, ",")
					}
					if text != "" || p.output == "json" && !namesFile(flag) { // a configuration file has no empty settings
						values[flag.Name] = value
					}
					rows = append(rows, []string{flag.Name, dash(text), sourceOf(flag)})
				}
			})
			return p.print(cmd.OutOrStdout(), values, func(w io.Writer) {
				if len(rows) == 0 {
					fmt.Fprintln(w, "all settings have their defaults: --all shows them")
					return
				}
				columns(w, []column{{"SETTING", 0}, {"VALUE", 12}, {"FROM", 12}}, rows)
			})
		},
	}
	p.addFormat(cmd, basicFormats)
	cmd.Flags().BoolVar(&all, "all", false, "defaults too")
	f.addFile(cmd.Flags())
	f.add(cmd.Flags())
	return cmd
}

// valueOf is a flag's value as JSON and YAML have it.
func valueOf(flag *pflag.Flag) any {
	text := flag.Value.String()
	switch flag.Value.Type() {
	case "bool":
		return text == "true"
	case "int", "int64":
		return json.Number(text)
	case "stringSlice":
		return append([]string{}, flag.Value.(pflag.SliceValue).GetSlice()...) // never null
	}
	return text
}

// sourceOf says where a flag's value comes from.
func sourceOf(flag *pflag.Flag) string {
	switch from := flag.Annotations[sourceAnnotation]; {
	case from != nil:
		return from[0]
	case flag.Changed:
		return "flag"
	}
	return "default"
}

// given reports whether all these flags are on the command line.
func given(flags *pflag.FlagSet, names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return sourceOf(flags.Lookup(name)) != "flag" })
}
