package issuers

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/userfile"
	"github.com/distlock/distlock/internal/yamlfile"
)

// entry is one issuer in the issuers file.
type entry struct {
	name, audience string
	origin
	line int
}

// origin says where an issuer's keys come from.
type origin struct {
	url               string // the iss claim
	keysFile          string // "" for discovery
	caFile, tokenFile string // for discovery; optional
	apiServer         string // the Kubernetes API server that has the keys; optional
}

func (o origin) discovers() bool { return o.keysFile == "" }

func (e entry) fileError(file string, err error) error {
	return &userfile.FileError{File: file, Line: e.line, Message: fmt.Sprintf("issuer %s: %v", e.name, err)}
}

// KeyFiles returns the JWKS files that an issuers file names, or nil if it is invalid.
func KeyFiles(file string) (list []string) {
	entries, _ := readEntries(file)
	for _, e := range entries {
		if !e.discovers() {
			list = append(list, e.keysFile)
		}
	}
	return list
}

// Names returns the names of the issuers in a file, or nil if it is invalid.
func Names(file string) (list []string) {
	entries, _ := readEntries(file)
	for _, e := range entries {
		list = append(list, e.name)
	}
	return list
}

// Mistakes returns a *userfile.FileError for each issuer whose audience or URL probably matches no token.
func Mistakes(file string) (list []error) {
	entries, _ := readEntries(file)
	for _, e := range entries {
		if mistake := cmp.Or(yamlfile.PastingMistake(e.audience), yamlfile.PastingMistake(e.url)); mistake != "" {
			list = append(list, e.fileError(file, errors.New(mistake)))
		}
	}
	return list
}

func readEntries(file string) ([]entry, error) {
	text, err := userfile.ReadWhole(file)
	if err != nil {
		return nil, fmt.Errorf("issuers: %w", err)
	}
	entries, err := parseEntries(text, filepath.Dir(file))
	if fileErr, ok := errors.AsType[*userfile.FileError](err); ok {
		fileErr.File = file
	}
	return entries, err
}

// parseEntries parses an issuers file strictly. Relative paths in it start at dir.
func parseEntries(text []byte, dir string) (entries []entry, err error) {
	content, err := yamlfile.Parse(text, "an issuers file")
	if err != nil {
		return nil, err
	}
	if content == nil {
		return nil, &userfile.FileError{Message: "the file is empty: to trust no issuer, write 'issuers: []'"}
	}
	top, err := yamlfile.Fields(content, "an issuers file", "issuers")
	if err != nil {
		return nil, yamlfile.ExplainInvisible(text, err)
	}
	if top["issuers"] == nil {
		return nil, yamlfile.Wrong(content, "issuers is missing: to trust no issuer, write 'issuers: []'")
	}
	err = yamlfile.EachItem(top["issuers"], "issuers", func(n *yaml.Node) error {
		e, err := parseEntry(n, dir)
		if err != nil {
			return err
		}
		for _, other := range entries {
			if other.name == e.name || other.url == e.url {
				return yamlfile.Wrong(n, "this entry has the same name or issuer as the one on line %d: both must be unique", other.line)
			}
		}
		entries = append(entries, e)
		return nil
	})
	if err != nil {
		return nil, yamlfile.ExplainInvisible(text, err)
	}
	return entries, nil
}

func parseEntry(n *yaml.Node, dir string) (entry, error) {
	e := entry{line: n.Line}
	nodes, err := yamlfile.Fields(n, "an issuer", "name", "issuer", "audience", "keys", "ca", "token-file", "kubernetes-api")
	if err != nil {
		return e, err
	}
	for _, field := range []struct {
		key              string
		to               *string
		optional, isFile bool
	}{
		{"name", &e.name, false, false}, {"issuer", &e.url, false, false}, {"audience", &e.audience, false, false},
		{"keys", &e.keysFile, true, true}, {"ca", &e.caFile, true, true}, {"token-file", &e.tokenFile, true, true},
		{"kubernetes-api", &e.apiServer, true, false},
	} {
		node := nodes[field.key]
		if node == nil && field.optional {
			continue
		}
		if node == nil {
			return e, yamlfile.Wrong(n, "%s is missing: every issuer needs name, issuer and audience", field.key)
		}
		value, err := yamlfile.Text(node, field.key)
		switch {
		case err != nil:
			return e, err
		case value == "":
			return e, yamlfile.Wrong(node, "%s must not be empty", field.key)
		case field.isFile && !filepath.IsAbs(value):
			value = filepath.Join(dir, value)
		}
		*field.to = value
	}
	return e, e.check(n)
}

func (e entry) check(n *yaml.Node) error {
	configuresDiscovery := e.caFile != "" || e.tokenFile != ""
	switch {
	case !auth.IsName(e.name):
		return yamlfile.Wrong(n, "an issuer's name must be 1 to 128 letters, digits, '-', '_' and '.', got %.200q", e.name)
	case !e.discovers() && configuresDiscovery:
		return yamlfile.Wrong(n, "ca and token-file apply only to discovery: remove them, or remove keys")
	case !e.discovers() && e.apiServer != "":
		return yamlfile.Wrong(n, "keys and kubernetes-api cannot be combined: remove one of them")
	case e.apiServer != "" && !isBaseURL(e.apiServer):
		return yamlfile.Wrong(n, "kubernetes-api must be an https:// URL without a query or password, such as https://kubernetes.default.svc")
	case e.discovers() && !isBaseURL(e.url):
		return yamlfile.Wrong(n, "discovery needs an https:// issuer without a query or password: correct it, or set keys to a JWKS file")
	}
	return nil
}

// isBaseURL reports whether a path can be appended to an HTTPS address.
func isBaseURL(address string) bool {
	return isHTTPS(address) && !strings.ContainsAny(address, "?#")
}

func isHTTPS(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}
