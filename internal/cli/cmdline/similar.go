package cmdline

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// maxTyped is the length from which a key gets no suggestion.
const maxTyped = 50

// SimilarKey returns the flag name that an unknown key in a file probably means, or "" if there is
// none. It also recognizes a key that is written like a flag or an environment variable.
func SimilarKey(key string, flagNames []string) string {
	typed := strings.ReplaceAll(strings.ToLower(key), "_", "-")
	typed = strings.TrimPrefix(strings.TrimLeft(typed, "-"), "distlock-")
	if name := swappedName(typed, flagNames); name != "" {
		return name
	}
	names := &cobra.Command{} // used only for cobra's edit-distance matching
	for _, name := range flagNames {
		names.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	for ; typed != "" && len(typed) < maxTyped && names.SuggestionsMinimumDistance <= len(typed)/3; names.SuggestionsMinimumDistance++ {
		if near := names.SuggestionsFor(typed); len(near) > 0 {
			return slices.MinFunc(near, func(a, b string) int { return untypedLetters(a, typed) - untypedLetters(b, typed) })
		}
	}
	return ""
}

// swappedName returns the name that a mistyped text becomes if two adjacent letters change places, which cobra counts as two edits.
func swappedName(typed string, names []string) string {
	if len(typed) >= maxTyped || slices.Contains(names, typed) {
		return ""
	}
	for i := 1; i < len(typed); i++ {
		if swapped := typed[:i-1] + typed[i:i+1] + typed[i-1:i] + typed[i+1:]; slices.Contains(names, swapped) {
			return swapped
		}
	}
	return ""
}

// untypedLetters counts the letters of a name that occur nowhere in the typed text. Doubling the wrong letter adds none.
func untypedLetters(name, typed string) (n int) {
	for _, letter := range strings.ToLower(name) {
		if !strings.ContainsRune(typed, letter) {
			n++
		}
	}
	return n
}
