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

// configCommand returns the commands that check and show the settings.
func configCommand() *cobra.Command {
	return commandGroup("config", "Check and show the server's settings", configCheckCommand(), configShowCommand())
}

func configCheckCommand() *cobra.Command {
	f := &serveFlags{}
	cmd := &cobra.Command{
		Use: "check FILE", Short: "Validate a configuration file", Args: exactArgs("FILE"),
		Long: `Validate a configuration file and the files that it refers to, as 'distlock
serve --config FILE' would with the same flags and environment variables. Only
an actual start can show whether a listen address is local and available.

This command changes nothing, and does not start or contact a server.`,
		Example: `  distlock config check distlock.yaml
  distlock config check distlock.yaml --node-id n2`,
		RunE: func(cmd *cobra.Command, args []string) error {
			f.file.path = args[0]
			if errs := f.check(cmd.Flags()); errs != nil {
				return &exitError{code: exitFailed, err: errs}
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s: valid, %s\n", printable(args[0]), pluralize(f.file.keyCount, "setting"))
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
		Use: "show", Short: "Show the effective server settings and their sources", Args: noArgs,
		Long: `Show the settings that 'distlock serve' would use with the same flags,
environment variables and configuration file, and the source of each setting.

With -o yaml, the output is an equivalent configuration file.`,
		Example: `  distlock config show --config distlock.yaml
  DISTLOCK_MAX_LEASES=5000 distlock config show --port 6000 -o yaml`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.checkFormat(); err != nil {
				return err
			}
			flags := cmd.Flags()
			if errs := f.resolve(flags); errs != nil {
				return errs
			}
			values, rows := make(map[string]any), [][]string(nil)
			settingFlags().VisitAll(func(known *pflag.Flag) {
				flag := flags.Lookup(known.Name)
				switch {
				case !flag.Changed && !all:
				case flag.Name == "data-dir" && f.InMemory: // unused in this mode
				case flag.Name == "http-address" && !flag.Changed && p.output != "table": // setting it explicitly would require the address to be free
				default:
					value, text := valueOf(flag), flag.Value.String()
					if list, ok := value.([]string); ok {
						text = strings.Join(list, ",")
					}
					if text != "" || p.output == "json" && !isFileFlag(flag) { // configuration files reject empty settings
						values[flag.Name] = value
					}
					rows = append(rows, []string{flag.Name, orDash(text), sourceOf(flag)})
				}
			})
			return p.print(cmd.OutOrStdout(), values, func(w io.Writer) {
				if len(rows) == 0 {
					fmt.Fprintln(w, "all settings have their default values; use --all to show them")
					return
				}
				writeTable(w, []column{{"SETTING", 0}, {"VALUE", 12}, {"FROM", 12}}, rows)
			})
		},
	}
	p.addFormat(cmd, basicFormats)
	cmd.Flags().BoolVar(&all, "all", false, "include settings that have their default value")
	f.addFile(cmd.Flags())
	f.add(cmd.Flags())
	return cmd
}

// valueOf returns a flag's value with the type that it has in JSON and YAML.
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

// sourceOf describes where a flag's value came from.
func sourceOf(flag *pflag.Flag) string {
	switch from := flag.Annotations[sourceAnnotation]; {
	case from != nil:
		return from[0]
	case flag.Changed:
		return "flag"
	}
	return "default"
}

// allOnCommandLine reports whether all the named flags were set on the command line.
func allOnCommandLine(flags *pflag.FlagSet, names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return sourceOf(flags.Lookup(name)) != "flag" })
}
