package issuers

import (
	"strings"
	"sync"
	"time"
)

// maxCacheBytes limits the total size of the cached tokens. That is about 30,000 Kubernetes tokens.
const maxCacheBytes = 32 << 20

// cache holds the tokens whose signature is valid, so a stranger cannot fill it.
type cache struct {
	mu     sync.RWMutex
	tokens map[string]*signedToken
	bytes  int
}

// get returns a token unless it is absent, or its issuer's keys have changed since it was verified.
func (c *cache) get(token string) *signedToken {
	c.mu.RLock()
	t := c.tokens[token]
	c.mu.RUnlock()
	if t == nil || t.keys != t.issuer.source.keys.Load() {
		return nil
	}
	return t
}

// put adds a token. It first evicts random tokens, until it meets an unexpired one and there is room.
func (c *cache) put(token string, t *signedToken, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tokens == nil {
		c.tokens = make(map[string]*signedToken)
	}
	for text, old := range c.tokens {
		if c.bytes+len(token) <= maxCacheBytes && !old.expired(now) {
			break
		}
		delete(c.tokens, text)
		c.bytes -= len(text)
	}
	if c.tokens[token] == nil {
		c.bytes += len(token)
	}
	c.tokens[strings.Clone(token)] = t // the token may point into a larger message
}
