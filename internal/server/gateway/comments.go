package gateway

import (
	"regexp"
	"strings"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Patterns for .proto lines that open a scope, or declare a method or field.
var (
	scopeLine = regexp.MustCompile(`^(?:service|message|enum) (\w+) \{$`)
	callLine  = regexp.MustCompile(`^rpc (\w+)\(`)
	fieldLine = regexp.MustCompile(`^[\w.<>, ]+ (\w+) = \d+;`)
)

// comments returns the .proto comment above each message, method and field, keyed by qualified
// name, such as "Hold.ttl".
func comments() map[string]string {
	all := make(map[string]string)
	var scope, comment []string
	for line := range strings.Lines(pb.Source) {
		line = strings.TrimSpace(line)
		if text, ok := strings.CutPrefix(line, "//"); ok {
			comment = append(comment, strings.TrimSpace(text))
			continue
		}
		for _, kind := range []*regexp.Regexp{scopeLine, callLine, fieldLine} {
			if m := kind.FindStringSubmatch(line); m != nil {
				scope = append(scope, m[1])
				all[strings.Join(scope, ".")] = strings.Join(comment, " ")
				if !strings.HasSuffix(line, "{") {
					scope = scope[:len(scope)-1]
				}
				break
			}
		}
		if line == "}" {
			scope = scope[:len(scope)-1]
		}
		comment = nil
	}
	return all
}
