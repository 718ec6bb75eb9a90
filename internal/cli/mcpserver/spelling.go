package mcpserver

import (
	"fmt"
	"regexp"
	"strings"
)

// notPath matches text that is clearly not the path of a new file. Brackets, braces and names such
// as $id.tsx are common in real paths.
var notPath = regexp.MustCompile(strings.Join([]string{
	`^~[\w.+-]*([/\\]|$)`,                        // a home directory
	`^file:|^[\w+-]{2,}://|\]\(.*\)$`,            // a URL or link
	`[*?]|\{[^{}]*,[^{}]*\}`,                     // a glob
	`^\$\w+[/\\]|\$[{(]|\$env:|%[A-Za-z_]\w\w+%`, // a variable
	`(^|[/\\])\$[A-Z_]{2,}([/\\]|$)`,             // a variable as a later element
	`(:L?|#L?)\d+([-:,]L?C?\d+)*:?$`,             // a line number
	`\.\w+(:|#| ?\((lines? )?[\d, -]+\)$)`,       // a position or symbol after the extension
	`\.\w+(, ?\S+\.\w+|,)$`,                      // a list
	"^[\\s\"'`<]|[\\s\"`>]$|[[:cntrl:]]",         // quotes or stray space
}, "|"))

var (
	windowsDrive    = regexp.MustCompile(`^[A-Za-z]:\\`)
	windowsVerbatim = regexp.MustCompile(`(?i)^(?:\\\\[?.]|\\\?\?)\\(?:([a-z]:\\)|UNC(\\))`)
	// windowsAlias matches a stream, or an element whose last character Windows drops.
	windowsAlias = regexp.MustCompile(`:|[^.\\][. ]+(\\|$)| (\\|$)`)
	windowsShare = regexp.MustCompile(`^\\\\[^\\?.][^\\]*\\[^\\]`)
)

// windowsPath returns the ordinary spelling of a Windows path. It refuses a path whose meaning
// depends on the current drive or on a Unix shell, such as \src\a, C:a or /c/src/a.
func windowsPath(given string) (string, error) {
	file := windowsVerbatim.ReplaceAllString(strings.ReplaceAll(given, "/", `\`), "${1}${2}${2}")
	drive := windowsDrive.FindString(file)
	rest := file[len(drive):]
	lacksDrive := strings.HasPrefix(file, `\`) && !windowsShare.MatchString(file)
	if lacksDrive || windowsAlias.MatchString(rest) {
		return "", fmt.Errorf(`%s is not a plain Windows path; pass a path such as C:\src\a.go`, quote(given))
	}
	return strings.ToUpper(drive) + rest, nil
}
