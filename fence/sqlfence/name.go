package sqlfence

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// name is a validated SQL identifier that is safe to embed in a statement.
type name struct {
	schema string // as written in SQL; "" if unqualified
	last   string // the table or column name, as written in SQL
}

const plain = `[A-Za-z_][A-Za-z0-9_]*`

var (
	standardName = regexp.MustCompile(`^(?:(` + plain + `|"(?:[^"\x00]|"")+")\.)?(` + plain + `|"(?:[^"\x00]|"")+")$`)
	mysqlName    = regexp.MustCompile("^(?:(" + plain + "|`(?:[^`\\x00]|``)+`)\\.)?(" + plain + "|`(?:[^`\\x00]|``)+`)$")
)

// parseName parses a plain or quoted identifier. A table name may be qualified with a schema.
func (d Dialect) parseName(s string) (name, error) {
	pattern := standardName
	if d == MySQL {
		pattern = mysqlName
	}
	m := pattern.FindStringSubmatch(s)
	if m == nil || !utf8.ValidString(s) {
		return name{}, fmt.Errorf("sqlfence: %q is not a valid table or column name; quote it as in SQL", s)
	}
	return name{schema: m[1], last: m[2]}, nil
}

func (n name) String() string {
	if n.schema == "" {
		return n.last
	}
	return n.schema + "." + n.last
}

// catalogName returns an identifier as it is spelled in the database's catalog.
func (d Dialect) catalogName(s string) string {
	for _, quote := range []string{`"`, "`"} {
		if inside, ok := strings.CutPrefix(s, quote); ok {
			return strings.ReplaceAll(strings.TrimSuffix(inside, quote), quote+quote, quote)
		}
	}
	if d == PostgreSQL {
		return strings.ToLower(s)
	}
	return s
}
