package issuers

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/userfile"
)

const maxKeys = 256

// keySet holds an issuer's public signing keys. It is immutable, and a nil *keySet is empty.
type keySet struct {
	keys    []jose.JSONWebKey
	skipped []skippedKey
	hash    [sha256.Size]byte // of the document
}

// skippedKey is a published key that cannot verify JWTs.
type skippedKey struct {
	id     string
	name   string // the quoted ID, or else the key's position
	reason string
}

// parseKeys parses a JWKS. It skips keys that it cannot use, because an issuer may also publish
// encryption keys and new key types.
func parseKeys(text []byte) (*keySet, error) {
	var document struct{ Keys []any }
	if err := json.Unmarshal(userfile.Unmarked(text), &document); err != nil {
		return nil, errors.New(`it is not a JWKS: expected JSON such as {"keys": [...]}`)
	}
	if len(document.Keys) > maxKeys {
		return nil, fmt.Errorf("it has %d keys, and at most %d are allowed", len(document.Keys), maxKeys)
	}
	set := &keySet{hash: sha256.Sum256(text)}
	for i, entry := range document.Keys {
		fields, _ := entry.(map[string]any)
		if err := set.add(fields); err != nil {
			skipped := skippedKey{id: jwk(fields).text("kid"), name: fmt.Sprintf("number %d", i+1), reason: err.Error()}
			if skipped.id != "" {
				skipped.name = fmt.Sprintf("%.200q", skipped.id)
			}
			set.skipped = append(set.skipped, skipped)
		}
	}
	if len(set.keys) == 0 {
		return nil, fmt.Errorf("it has no public signing key%s", listSkipped(set.skipped))
	}
	return set, nil
}

// add adds a key, or returns the reason to skip it.
func (s *keySet) add(published jwk) error {
	key, err := published.signingKey()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(s.keys, func(other jose.JSONWebKey) bool { return other.KeyID == key.KeyID }) {
		return errors.New("its kid does not distinguish it from an earlier key")
	}
	s.keys = append(s.keys, key)
	return nil
}

// listSkipped formats the keys for the end of an error message.
func listSkipped(keys []skippedKey) string {
	const maxListed = 10
	var list strings.Builder
	for _, key := range keys[:min(len(keys), maxListed)] {
		fmt.Fprintf(&list, "; skipped key %s because %s", key.name, key.reason)
	}
	if len(keys) > maxListed {
		fmt.Fprintf(&list, "; skipped %d more", len(keys)-maxListed)
	}
	return list.String()
}

// logSkipped logs the skipped keys, except those that the issuer's previous set skipped too.
func (s *keySet) logSkipped(logger *zap.Logger, issuer string, previous *keySet) {
	for _, key := range s.skipped {
		if previous == nil || !slices.Contains(previous.skipped, key) {
			logger.Warn("skipped one of an issuer's keys", zap.String("issuer", issuer),
				zap.String("key", strings.Trim(key.name, `"`)), zap.String("reason", key.reason))
		}
	}
}

// whySkipped returns the reason why the key with an ID was skipped, or "".
func (s *keySet) whySkipped(id string) string {
	if s == nil || id == "" {
		return ""
	}
	for _, key := range s.skipped {
		if key.id == id {
			return key.reason
		}
	}
	return ""
}

func (s *keySet) len() int {
	if s == nil {
		return 0
	}
	return len(s.keys)
}

// find returns the key with an ID, or nil. A token may omit the ID only if there is one key, so
// that no token costs more than one signature check.
func (s *keySet) find(id string) *jose.JSONWebKey {
	for i := range s.len() {
		onlyKey := id == "" && len(s.keys) == 1
		if onlyKey || s.keys[i].KeyID == id {
			return &s.keys[i]
		}
	}
	return nil
}
