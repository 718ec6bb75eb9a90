// Package contexts stores named connection settings in the user's configuration directory:
//
//	distlock/contexts/NAME.yaml  one context, whose keys are flag names
//	distlock/current-context     the name of the one that commands use by default
//
// Every change replaces one file atomically, so concurrent commands need no lock. A context holds
// the paths of secrets, never the secrets.
package contexts

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/internal/userfile"
)

// Context says how to reach a cluster.
type Context struct {
	Name      string   `yaml:"-" json:"name"`
	Endpoints []string `yaml:"endpoints" json:"endpoints"`
	TLS       bool     `yaml:"tls,omitempty" json:"tls"`
	CA        string   `yaml:"tls-ca,omitempty" json:"tlsCa"`
	Cert      string   `yaml:"tls-cert,omitempty" json:"tlsCert"`
	Key       string   `yaml:"tls-key,omitempty" json:"tlsKey"`
	TokenFile string   `yaml:"token-file,omitempty" json:"tokenFile"`
}

// Paths returns the fields that name files.
func (c *Context) Paths() []*string { return []*string{&c.CA, &c.Cert, &c.Key, &c.TokenFile} }

const currentFile, contextsDir, extension = "current-context", "contexts", ".yaml"

// pathOf returns the path of a file in distlock's configuration directory.
func pathOf(names ...string) (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("cannot find the directory for contexts: %w", err)
	}
	return filepath.Join(dir, "distlock", filepath.Join(names...)), nil
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{0,63}$`)

func fileOf(name string) (string, error) {
	if !validName.MatchString(name) {
		return "", cmdline.Usage("a context name must be at most 64 letters, digits, '-', '_' or '.', and start with a letter or digit, got %.80q", name)
	}
	return pathOf(contextsDir, name+extension)
}

// ErrUnknown is wrapped by the error for a context that does not exist.
var ErrUnknown = errors.New("unknown context")

func unknown(name string) error {
	return cmdline.Usage("%w %q; see 'distlock context ls'", ErrUnknown, name)
}

// Load reads a context.
func Load(name string) (Context, error) {
	c := Context{Name: name}
	file, err := fileOf(name)
	if err != nil {
		return c, err
	}
	text, err := userfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return c, unknown(name)
	}
	if err != nil {
		return c, fmt.Errorf("context %q: %w", name, err)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	err = decoder.Decode(&c)
	if len(bytes.TrimSpace(text)) == 0 || (err == nil && len(c.Endpoints) == 0) {
		err = errors.New("it has no endpoints")
	}
	if err != nil {
		cause := strings.ReplaceAll(err.Error(), " not found in type contexts.Context", " is unknown")
		return c, &userfile.FileError{File: file, Message: fmt.Sprintf("the context is damaged (%s); fix the file, or run 'distlock context rm %s'", cause, name)}
	}
	for _, path := range c.Paths() {
		if *path != "" && !filepath.IsAbs(*path) { // written by hand
			*path = filepath.Join(filepath.Dir(file), *path)
		}
	}
	return c, nil
}

// Save writes a context, and replaces any with the same name.
func Save(c Context) error {
	file, err := fileOf(c.Name)
	if err != nil {
		return err
	}
	text, err := yaml.Marshal(c)
	if err != nil {
		return err
	}
	return write(file, text)
}

func write(file string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return userfile.Replace(file, func(f *os.File) error {
		_, err := f.Write(text)
		return err
	})
}

// Remove deletes a context. If it is the current one, it stays selected, so that commands fail
// instead of using localhost.
func Remove(name string) error {
	file, err := fileOf(name)
	if err != nil {
		return err
	}
	err = os.Remove(file)
	if errors.Is(err, fs.ErrNotExist) {
		return unknown(name)
	}
	return err
}

// Names returns the names of all contexts, in order.
func Names() (names []string, err error) {
	dir, err := pathOf(contextsDir)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), extension); ok && validName.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, err
}

// Current returns the name of the current context, or "" if there is none. A user without an
// accessible configuration directory, such as a service account, has none.
func Current() (string, error) {
	file, err := pathOf(currentFile)
	if err != nil {
		return "", nil
	}
	if _, err := os.Lstat(file); err != nil {
		return "", nil
	}
	text, err := userfile.Read(file)
	if err != nil {
		return "", fmt.Errorf("cannot read the current context: %w", err)
	}
	name := strings.TrimSpace(string(userfile.Unmarked(text)))
	if !validName.MatchString(name) {
		return "", fmt.Errorf("%s is damaged; run 'distlock context use NAME', or 'distlock context use --none'", file)
	}
	return name, nil
}

// SetCurrent selects a context, or none if name is "".
func SetCurrent(name string) error {
	file, err := pathOf(currentFile)
	if err != nil {
		return err
	}
	if name != "" {
		return write(file, []byte(name+"\n"))
	}
	if err := os.Remove(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
