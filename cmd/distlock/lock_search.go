package main

import (
	"cmp"
	"io"
	"iter"
	"strings"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/output"
)

// lockSearch selects the locks of `lock ls` by name.
type lockSearch struct {
	prefix, contains string
	found            bool
}

// filter applies --contains. The server's filter for live locks is not used, because it is case-sensitive.
func (s *lockSearch) filter(locks iter.Seq2[client.LockInfo, error]) iter.Seq2[client.LockInfo, error] {
	return func(yield func(client.LockInfo, error) bool) {
		for k, err := range locks {
			if err == nil && !containsInAnyCase(k.Name, s.contains) {
				continue
			}
			s.found = true
			if !yield(k, err) {
				return
			}
		}
	}
}

// suggestHistory prints a hint after an empty table, if the user has asked for a name or is at a terminal.
func (s *lockSearch) suggestHistory(w io.Writer, format string) {
	text, isTable := cmp.Or(s.contains, s.prefix), format == "table" || format == "wide"
	if isTable && !s.found && (text != "" || output.WidthOf(w) > 0) {
		suggestSearch(text)
	}
}

// suggestSearch prints the command that searches the history. It does not run the search, which can read the whole history.
func suggestSearch(text string) {
	argument := "TEXT"
	if text = strings.Trim(text, "/*"); text != "" {
		argument = cmdline.ShellQuote(text)
	}
	cmdline.Notify("to search past and present locks, run: distlock lock history --contains %s", argument)
}

// containsInAnyCase matches names as the history's search does.
func containsInAnyCase(name, text string) bool {
	return text == "" || strings.Contains(strings.ToLower(strings.ToUpper(name)), strings.ToLower(strings.ToUpper(text)))
}
