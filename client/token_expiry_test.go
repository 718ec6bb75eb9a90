package client

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
)

func TestTokenFileWarnsOnceUnlessRotated(t *testing.T) {
	for _, test := range []struct {
		name                     string
		lifetime, rotate, notice time.Duration
	}{
		{"a CI job", 5 * time.Minute, 0, 50 * time.Second},
		{"SPIRE", 5 * time.Minute, 165 * time.Second, 50 * time.Second},
		{"a slow kubelet with its shortest token", 10 * time.Minute, 569 * time.Second, 30 * time.Second},
		{"a slow kubelet with its default token", time.Hour, 48*time.Minute + 89*time.Second, 630 * time.Second},
		{"a week", 7 * 24 * time.Hour, 0, 24 * time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file := filepath.Join(t.TempDir(), "token")
				write := func() {
					claims := fmt.Appendf(nil, `{"iat": %d, "exp": %d}`, time.Now().Unix(), time.Now().Add(test.lifetime).Unix())
					token := "e30." + base64.RawURLEncoding.EncodeToString(claims) + ".c2ln"
					if err := errors.Join(os.WriteFile(file, []byte(token), 0o600), os.Chtimes(file, time.Now(), time.Now())); err != nil {
						t.Fatal(err)
					}
				}
				write()
				notices := make(chan time.Duration, 100)
				c, err := New([]string{"unused.invalid:1"}, WithClock(clockwork.NewRealClock()), WithTokenFile(file), WithOnWarning(func(w Warning) {
					if errors.Is(w.Err, ErrTokenExpiring) {
						notices <- time.Until(w.Deadline)
					}
				}))
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				for range 3 {
					time.Sleep(test.rotate)
					write()
				}
				time.Sleep(test.lifetime + time.Hour)
				if len(notices) != 1 {
					t.Fatalf("got %d warnings, want one for the last token", len(notices))
				}
				if got := <-notices; got != test.notice {
					t.Errorf("warned %v before the expiry, want %v", got, test.notice)
				}
			})
		})
	}
}

func TestFixedTokenWarnsOfItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claims := fmt.Appendf(nil, `{"exp": %d}`, time.Now().Add(time.Hour).Unix())
		token := "e30." + base64.RawURLEncoding.EncodeToString(claims) + ".c2ln"
		warnings := make(chan error, 1)
		c, err := New([]string{"unused.invalid:1"}, WithClock(clockwork.NewRealClock()), WithBearerToken(token), WithOnWarning(func(w Warning) { warnings <- w.Err }))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := <-warnings; !errors.Is(err, ErrTokenExpiring) || !strings.HasSuffix(err.Error(), "restart the program with a new token") {
			t.Errorf("warning = %v, want ErrTokenExpiring with the advice to restart", err)
		}
	})
}

func TestEmptyFixedTokenIsInvalid(t *testing.T) {
	if _, err := New([]string{"unused.invalid:1"}, WithBearerToken("\n")); !errors.Is(err, ErrInvalid) {
		t.Errorf("New = %v, want ErrInvalid", err)
	}
}

func TestOtherTokensNeedNoWarning(t *testing.T) {
	for _, token := range []string{"dlk_secret", "a.b.c", "e30.e30.c2ln", "e30.bnVsbA.c2ln"} {
		if v := validityOf(token, time.Now()); v.needsWarning(time.Now()) {
			t.Errorf("validityOf(%q) = %v, want no warning", token, v)
		}
	}
}
