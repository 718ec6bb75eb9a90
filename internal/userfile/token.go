package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

var jwtPattern = regexp.MustCompile(`^e[wy][\w-]+\.[\w-]+\.[\w-]+$`)

// ReadToken reads a file that contains one bearer token. Only a JWT may be world-readable, because
// Kubernetes mounts those with mode 0644.
func ReadToken(file string) (string, error) {
	text, err := ReadSecret(file)
	if _, open := errors.AsType[*OpenError](err); open {
		public, publicErr := Read(file)
		if publicErr == nil && jwtPattern.Match(bytes.TrimSpace(public)) {
			text, err = public, nil
		}
	}
	if err != nil {
		return "", err
	}
	token := string(bytes.TrimSpace(text))
	if !IsOneToken(token) {
		return "", fmt.Errorf("%s must contain exactly one token and nothing else", file)
	}
	return token, nil
}

// IsOneToken reports whether text is one word of printable ASCII, as a bearer token must be.
func IsOneToken(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}
