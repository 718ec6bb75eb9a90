package cmdline

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagGroup is a section of a command's help.
type FlagGroup struct {
	Title string // the heading is this and "Flags:"
	Names []string
}

// sectionAnnotation holds the title of a flag's section, followed by the titles of all sections in order.
const sectionAnnotation = "section"

// GroupFlags makes the help list flags in sections, after the flags that are in no group. Call it
// once for a command.
func GroupFlags(flags *pflag.FlagSet, groups ...FlagGroup) {
	var titles []string
	for _, group := range groups {
		titles = append(titles, group.Title)
	}
	for _, group := range groups {
		for _, name := range group.Names {
			flags.SetAnnotation(name, sectionAnnotation, slices.Concat([]string{group.Title}, titles))
		}
	}
}

// helpWidth makes pflag wrap its lines at 80 columns.
const helpWidth = 81

// SetHelpLayout makes the help of root and its subcommands wrap flags and show their groups.
func SetHelpLayout(root *cobra.Command) {
	cobra.AddTemplateFunc("flagSections", flagSections)
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), ".LocalFlags.FlagUsages", "flagSections .", 1))
}

// flagSections formats a command's flags that are in no group, and then each group under its heading.
func flagSections(cmd *cobra.Command) string {
	all := cmd.LocalFlags()
	if !cmd.HasParent() { // it shows too few flags to group them
		return all.FlagUsagesWrapped(helpWidth)
	}
	var titles []string
	byTitle := make(map[string][]*pflag.Flag)
	all.VisitAll(func(flag *pflag.Flag) {
		title := ""
		if section := flag.Annotations[sectionAnnotation]; section != nil {
			title, titles = section[0], section[1:]
		}
		byTitle[title] = append(byTitle[title], flag)
	})
	text := flagUsages(byTitle[""])
	for _, title := range titles {
		text += "\n" + title + " Flags:\n" + flagUsages(byTitle[title])
	}
	return text
}

func flagUsages(list []*pflag.Flag) string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	for _, flag := range list {
		flags.AddFlag(flag)
	}
	return flags.FlagUsagesWrapped(helpWidth)
}
