package gateway

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// fieldSynonyms maps guessed field names to ours, best first.
var fieldSynonyms = map[string][]string{
	"name": {"names", "prefix"}, "names": {"name"}, "key": {"name", "names", "prefix"}, "lock": {"name", "names", "prefix"},
	"timeout": {"wait"}, "lease": {"leaseId"}, "session": {"leaseId"}, "id": {"leaseId"}, "limit": {"pageSize"},
}

// fieldAdvice returns a suffix for the error about an unknown field, or "". It does not match similar spellings,
// because the TypeScript client recognizes a server that lacks a new field by the error without a suffix.
func fieldAdvice(d protoreflect.MessageDescriptor, key string) string {
	for _, name := range append([]string{key}, fieldSynonyms[strings.ToLower(key)]...) {
		for i := range d.Fields().Len() {
			switch f := d.Fields().Get(i); {
			case !strings.EqualFold(f.JSONName(), name):
			case f.IsList():
				return fmt.Sprintf("; did you mean the list %s?", f.JSONName())
			default:
				return fmt.Sprintf("; did you mean %s?", f.JSONName())
			}
		}
	}
	return ""
}

// methodSynonyms maps the last element of a guessed path to ours.
var methodSynonyms = map[string]string{
	"ls": "list", "lock": "acquire", "unlock": "release", "top": "contention", "why": "explain", "check": "check-token", "events": "watch",
	"keepalive": "keep-alive", "renew": "keep-alive", "whoami": "who-am-i", "members": "status", "leader": "status", "version": "status",
}

// pathAdvice says what to request instead of an unknown path.
func (a *api) pathAdvice(r *http.Request) string {
	const list = "see /openapi.json for the list"
	word := path.Base(r.URL.Path)
	switch {
	case slices.Contains([]string{"health", "healthz", "healthy", "healthcheck", "ping", "ready", "readyz", "live", "livez"}, word):
		return "for a health check, use /readyz or /livez"
	case slices.Contains([]string{"ui", "dashboard", "index.html"}, word):
		return "the console is at /"
	}
	if usual := methodSynonyms[word]; usual != "" {
		word = usual
	}
	guesses := []string{word + "/list", "locks/" + word, "leases/" + word, "cluster/" + word}
	switch {
	case strings.Contains(r.URL.Path, "/lease"):
		guesses = []string{word + "/list", "leases/" + word}
	case strings.Contains(r.URL.Path, "/locks/"): // the path may end in a lock name
		byVerb := map[string]string{http.MethodGet: "get", http.MethodPut: "acquire", http.MethodPost: "acquire", http.MethodDelete: "release"}
		guesses = append(guesses, "locks/"+byVerb[r.Method])
	}
	for _, guess := range guesses {
		if m := a.methods["/v1/"+guess]; m != nil {
			return fmt.Sprintf("try %s %s, or %s", m.verb, m.path, list)
		}
	}
	return list
}
