package client

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/userfile"
)

// ErrTokenExpiring matches the Err of a Warning that the client's JWT is about to expire and has
// not been replaced. The client warns once per token, and only after Kubernetes or SPIRE would
// have rotated it. The Warning's Deadline is the token's expiry.
var ErrTokenExpiring = errors.New("the bearer token is expiring")

const (
	tokenFetchTimeout = 10 * time.Second
	tokenRetryPause   = 5 * time.Second
	tokenPollInterval = time.Minute
	tokenLeeway       = 30 * time.Second // how long servers accept an expired JWT
)

// validity is the period for which a JWT was issued. It is zero for other tokens.
type validity struct{ issued, expires time.Time }

// validityOf reads a token's claims without verifying them. A JWT without iat counts as issued now.
func validityOf(token string, now time.Time) validity {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return validity{}
	}
	var claims struct{ Iat, Exp float64 }
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil || claims.Exp <= 0 {
		return validity{}
	}
	v := validity{issued: now, expires: time.Unix(int64(claims.Exp), 0)}
	if claims.Iat > 0 {
		v.issued = time.Unix(int64(claims.Iat), 0)
	}
	return v
}

// warnAt returns the time from which the token's replacement is overdue. Kubernetes issues tokens for at
// least ten minutes, renews them when a fifth is left, and takes up to 90 seconds to update the file.
func (v validity) warnAt() time.Time {
	lifetime := v.expires.Sub(v.issued)
	if lifetime < 10*time.Minute {
		return v.expires.Add(-lifetime / 6)
	}
	return v.expires.Add(-min(lifetime/5-90*time.Second, 24*time.Hour))
}

// needsWarning reports whether the token is overdue but still accepted. After that, calls report the expiry.
func (v validity) needsWarning(now time.Time) bool {
	return !now.Before(v.warnAt()) && now.Before(v.expires.Add(tokenLeeway))
}

// renewAfter returns how long to use a token that has just been fetched. Counting from both ends
// allows for a clock that is behind the issuer's, and for a source that caches tokens.
func (v validity) renewAfter(now time.Time) time.Duration {
	if v.expires.IsZero() {
		return tokenPollInterval
	}
	return max(min(v.expires.Sub(v.issued), v.expires.Sub(now))/2, tokenRetryPause)
}

// maintainToken runs until the client is closed, or the token needs no attention.
func (cs *connections) maintainToken() {
	if cs.token.source != nil {
		cs.renewToken()
	} else {
		cs.watchToken()
	}
}

// watchToken warns about each JWT that stays in use for too long. It needs its own timer,
// because an open stream does not reread the file.
func (cs *connections) watchToken() {
	token := cs.token.latest()
	v, warned := validityOf(token, cs.clock.Now()), false
	if v.expires.IsZero() {
		return
	}
	for {
		now := cs.clock.Now()
		if cs.token.replaced(token) {
			token = cs.token.latest()
			v, warned = validityOf(token, now), false
		}
		if !warned && v.needsWarning(now) {
			warned = true
			cs.warnOfExpiry(v, errors.New(cs.token.replacementAdvice()))
		}
		pause := tokenPollInterval
		if now.Before(v.warnAt()) {
			pause = min(pause, v.warnAt().Sub(now))
		}
		if !cs.sleepOnClock(pause) {
			return
		}
	}
}

// renewToken replaces the token from its source, and warns if that fails for too long.
func (cs *connections) renewToken() {
	token := cs.token.latest()
	v, warned := validityOf(token, cs.clock.Now()), false
	for pause := v.renewAfter(cs.clock.Now()); cs.sleepOnClock(pause); {
		err := cs.fetchToken()
		now := cs.clock.Now()
		if cs.token.replaced(token) {
			token = cs.token.latest()
			v, warned = validityOf(token, now), false
		} else if !warned && v.needsWarning(now) && cs.ctx.Err() == nil {
			warned = true
			cs.warnOfExpiry(v, cmp.Or(err, errors.New("the source returned the same token again")))
		}
		pause = tokenRetryPause
		if err == nil {
			pause = v.renewAfter(now)
		}
	}
}

// fetchToken calls the token's source once.
func (cs *connections) fetchToken() error {
	ctx, cancel := context.WithTimeout(cs.ctx, tokenFetchTimeout)
	defer cancel()
	token, err := cs.token.source(ctx)
	if err != nil {
		return fmt.Errorf("failed to get a token: %w", err)
	}
	if !userfile.IsOneToken(token) {
		return errors.New("failed to get a token: the source must return exactly one token and nothing else")
	}
	cs.token.mu.Lock()
	defer cs.token.mu.Unlock()
	cs.token.value = bearerPrefix + token
	return nil
}

func (cs *connections) warnOfExpiry(v validity, detail error) {
	err := fmt.Errorf("%w at %s, and locks will be lost soon after: %w", ErrTokenExpiring, v.expires.UTC().Format(time.RFC3339), detail)
	cs.warn("the bearer token has not been replaced", Warning{Deadline: v.expires, Err: err})
}

// sleepOnClock waits for d, and reports false if the client is closed first.
func (e *env) sleepOnClock(d time.Duration) bool {
	timer := e.clock.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.Chan():
		return true
	case <-e.ctx.Done():
		return false
	}
}
