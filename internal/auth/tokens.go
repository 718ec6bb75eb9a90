package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/userfile"
)

// TokenEntry is a line of a token file: what the server knows of a token.
type TokenEntry struct {
	Name    string
	Hash    [sha256.Size]byte // of the token's text
	Expires time.Time         // zero for never
	line    int               // counted from 1; 0 for one that is not in a file yet
}

// Principal is who shows the token.
func (e TokenEntry) Principal() string { return tokenPrefix + e.Name }

// Expired reports whether the token is worth nothing any more.
func (e TokenEntry) Expired(now time.Time) bool { return !e.Expires.IsZero() && !now.Before(e.Expires) }

// String is the entry's line, without its end.
func (e TokenEntry) String() string {
	line := e.Name + " " + hex.EncodeToString(e.Hash[:])
	if !e.Expires.IsZero() {
		line += " expires " + e.Expires.UTC().Format(time.RFC3339)
	}
	return line
}

// NewToken makes a token of 256 random bits, and its entry. The text is nowhere else.
func NewToken(name string, expires time.Time) (text string, e TokenEntry) {
	var bits [32]byte
	rand.Read(bits[:]) // never fails
	text = userfile.TokenPrefix + base64.RawURLEncoding.EncodeToString(bits[:])
	return text, TokenEntry{Name: name, Hash: sha256.Sum256([]byte(text)), Expires: expires.Truncate(time.Second)}
}

// ParseTokens reads a token file: lines "NAME SHA256HEX [expires RFC3339]", empty ones,
// and comments after #. A name may have several tokens. A mistake is a *FileError, which
// shows nothing of the file: any word in it may be a token, put there by mistake.
func ParseTokens(text []byte) ([]TokenEntry, error) {
	var list []TokenEntry
	seen := make(map[[sha256.Size]byte]int)
	n := 0
	for line := range strings.Lines(string(userfile.Unmarked(text))) {
		n++
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		wrong := func(format string, numbers ...int) ([]TokenEntry, error) {
			args := make([]any, len(numbers))
			for i, number := range numbers {
				args[i] = number
			}
			return nil, &FileError{Line: n, Message: fmt.Sprintf(format, args...)}
		}
		if len(words) != 2 && (len(words) != 4 || words[2] != "expires") {
			return wrong("a line must be NAME SHA256HEX [expires RFC3339]: 'distlock token new' writes them")
		}
		e := TokenEntry{Name: words[0], line: n}
		switch {
		case !IsName(e.Name):
			return wrong("a token's name has letters, digits, '-', '_' and '.', at most %d", maxName)
		case userfile.HasToken(e.Name): // logs would show it as the principal's
			return wrong("the first word must be the token's name, never the token")
		}
		if hash, err := hex.DecodeString(words[1]); err != nil || copy(e.Hash[:], hash) != len(e.Hash) || len(hash) != len(e.Hash) {
			return wrong("the second word must be the token's SHA-256 in 64 hexadecimal digits, never the token")
		}
		if len(words) == 4 {
			expires, err := time.Parse(time.RFC3339, words[3])
			if err != nil || expires.IsZero() {
				return wrong("the last word must be a time like 2027-01-31T12:00:00Z")
			}
			e.Expires = expires
		}
		if first := seen[e.Hash]; first != 0 {
			return wrong("the same token is in line %d too: leave one out", first)
		}
		seen[e.Hash] = n
		list = append(list, e)
	}
	return list, nil
}

// readTokens reads the entries of a file, and its text.
func readTokens(path string) ([]TokenEntry, []byte, error) {
	text, err := userfile.ReadWhole(path)
	if err != nil {
		return nil, nil, fmt.Errorf("tokens: %w", err)
	}
	list, err := ParseTokens(text)
	return list, text, inFile(path, err)
}

// ReadTokens reads a token file.
func ReadTokens(path string) ([]TokenEntry, error) {
	list, _, err := readTokens(path)
	return list, err
}

// Tokens are those of a file, by the hashes of their texts. A nil *Tokens knows none.
// Safe for concurrent use.
type Tokens struct {
	path  string
	clock clockwork.Clock
	known atomic.Pointer[knownTokens]
}

// knownTokens are what one reading of the file gave.
type knownTokens struct {
	byHash map[[sha256.Size]byte]*knownToken

	mu     sync.RWMutex
	byText map[string]*knownToken // of the tokens that were shown: no more than there are
}

type knownToken struct {
	identity Identity
	entry    TokenEntry
}

// LoadTokens reads a token file.
func LoadTokens(path string, clock clockwork.Clock) (*Tokens, error) {
	t := &Tokens{path: path, clock: clock}
	if err := t.Reload(); err != nil {
		return nil, err
	}
	return t, nil
}

// Reload reads the file anew. After an error the tokens are as before.
func (t *Tokens) Reload() error {
	list, _, err := readTokens(t.path)
	if err != nil {
		return err
	}
	known := &knownTokens{byHash: make(map[[sha256.Size]byte]*knownToken), byText: make(map[string]*knownToken)}
	for _, e := range list {
		known.byHash[e.Hash] = &knownToken{Identity{e.Principal(), e.Expires}, e}
	}
	t.known.Store(known)
	return nil
}

// Len is the number of tokens.
func (t *Tokens) Len() int {
	if t == nil {
		return 0
	}
	return len(t.known.Load().byHash)
}

// Lookup says whose a token is. Its errors are *AuthError. A token seen before costs no
// allocation.
func (t *Tokens) Lookup(token string) (Identity, error) {
	if t == nil {
		return Identity{}, errUnknownToken
	}
	k := t.known.Load().find(token)
	if k == nil {
		return Identity{}, errUnknownToken
	}
	if k.entry.Expired(t.clock.Now()) {
		return Identity{}, &AuthError{TokenExpired, k.identity.Principal,
			fmt.Sprintf("the token %s expired at %s: ask for a new one", k.entry.Name, k.entry.Expires.UTC().Format(time.RFC3339))}
	}
	return k.identity, nil
}

var errUnknownToken = &AuthError{Reason: TokenUnknown, Message: "the server does not know this token: it may have been revoked, or belong to another server"}

// find needs no comparison in constant time: what is compared with the tokens is a hash,
// of which nobody can choose the beginning.
func (k *knownTokens) find(token string) *knownToken {
	k.mu.RLock()
	found := k.byText[token]
	k.mu.RUnlock()
	if found != nil {
		return found
	}
	if found = k.byHash[sha256.Sum256([]byte(token))]; found != nil {
		k.mu.Lock()
		k.byText[strings.Clone(token)] = found
		k.mu.Unlock()
	}
	return found
}

// ErrBusy says that somebody else is changing the file.
var ErrBusy = errors.New("is being changed")

// AddToken adds an entry to a token file, which is made if it is not there. A name that
// has a token is refused, unless rotate is set: then it must have one, and both work.
// ready is called when everything is written but nothing has changed yet; its error
// leaves the file as it is.
func AddToken(path string, e TokenEntry, rotate bool, ready func() error) error {
	return edit(path, true, ready, func(list []TokenEntry, lines []string) ([]string, error) {
		there := slices.ContainsFunc(list, func(old TokenEntry) bool { return old.Name == e.Name })
		switch {
		case !IsName(e.Name):
			return nil, fmt.Errorf("a token's name has letters, digits, '-', '_' and '.', at most %d, and is %.200q", maxName, e.Name)
		case there && !rotate:
			return nil, fmt.Errorf("%s has a token %s: use --rotate to add a second one, or another name", path, e.Name)
		case !there && rotate:
			return nil, fmt.Errorf("%s has no token %s to rotate: leave out --rotate to make one", path, e.Name)
		}
		if n := len(lines); n > 0 && !strings.HasSuffix(lines[n-1], "\n") {
			lines[n-1] += "\n"
		}
		return append(lines, e.String()+"\n"), nil
	})
}

// RevokeToken removes a name's tokens from a file, or with old all but the one added
// last. It returns how many.
func RevokeToken(path, name string, old bool) (removed int, err error) {
	err = edit(path, false, nil, func(list []TokenEntry, lines []string) ([]string, error) {
		list = slices.DeleteFunc(list, func(e TokenEntry) bool { return e.Name != name })
		if len(list) == 0 {
			return nil, fmt.Errorf("%s has no token %.200q: 'distlock token ls' shows them", path, name)
		}
		if old {
			list = list[:len(list)-1]
		}
		if removed = len(list); removed == 0 {
			return nil, fmt.Errorf("%s has no old token %s: there is only one", path, name)
		}
		for _, e := range slices.Backward(list) {
			lines = slices.Delete(lines, e.line-1, e.line)
		}
		return lines, nil
	})
	return removed, err
}

// edit replaces a token file at once, and keeps its comments, mode and owner. A file
// beside it, which becomes the new one, keeps others from editing it meanwhile.
func edit(path string, create bool, ready func() error, change func([]TokenEntry, []string) ([]string, error)) (err error) {
	if real, err := filepath.EvalSymlinks(path); err == nil { // a link stays one
		path = real
	}
	beside := path + ".new"
	file, err := os.OpenFile(beside, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s %w by another command; if there is none, remove %s", path, ErrBusy, beside)
	}
	if err != nil {
		return fmt.Errorf("tokens: %w", err)
	}
	defer func() {
		file.Close()
		if err != nil {
			os.Remove(beside)
		}
	}()
	list, text, err := readTokens(path)
	if err != nil && !(create && errors.Is(err, fs.ErrNotExist)) {
		return err
	}
	if err == nil {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if err := keepOwner(file, info); err != nil {
			return fmt.Errorf("%s belongs to somebody else, who must be able to read the new one: %w", path, err)
		}
		if err := file.Chmod(info.Mode().Perm()); err != nil {
			return err
		}
	}
	lines, err := change(list, slices.Collect(strings.Lines(string(text))))
	if err != nil {
		return err
	}
	if _, err := file.WriteString(strings.Join(lines, "")); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	if ready != nil {
		if err := ready(); err != nil {
			return err
		}
	}
	if err := os.Rename(beside, path); err != nil {
		return err
	}
	// The file is in place: whether a crash could still undo that is no reason to fail.
	_ = syncDir(filepath.Dir(path))
	return nil
}
