package issuers

import (
	"fmt"

	"github.com/distlock/distlock/internal/server/auth"
)

// Digest identifies the issuers and their JWKS files, or is nil if there are none. It omits paths
// and discovered keys, which may differ between members that are configured correctly.
func (s *Set) Digest() []byte {
	if s == nil {
		return nil
	}
	var items []string
	for _, i := range s.current.Load().issuers {
		item := fmt.Sprintf("%q %q %q", i.name, i.source.url, i.audience)
		if !i.source.discovers() {
			item += fmt.Sprintf(" %x", i.source.keys.Load().hash)
		}
		items = append(items, item)
	}
	return auth.DigestSet(items)
}
