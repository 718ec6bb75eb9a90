//go:build dependency

package generated

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync"
)

// laterRelease is a proxy that adds to a server's responses what a later release may add. It records the POST calls.
type laterRelease struct {
	*httputil.ReverseProxy

	mu   sync.Mutex
	seen []string
}

func newLaterRelease(address string) *laterRelease {
	l := &laterRelease{ReverseProxy: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})}
	l.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.Method == http.MethodPost {
			l.record(resp)
		}
		return extendResponse(resp)
	}
	return l
}

func (l *laterRelease) record(resp *http.Response) {
	call := fmt.Sprint(resp.Request.URL.Path, " ", resp.StatusCode)
	if resp.Request.Header.Get("Distlock-Cluster") != "" {
		call += " with the cluster ID"
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen = append(l.seen, call)
}

func (l *laterRelease) calls() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.seen)
}

func extendResponse(resp *http.Response) error {
	defer resp.Body.Close()
	decoder := json.NewDecoder(resp.Body)
	decoder.UseNumber()
	var body any
	if err := decoder.Decode(&body); err != nil {
		return err
	}
	extend(body)
	text, err := json.Marshal(body)
	resp.Body = io.NopCloser(bytes.NewReader(text))
	resp.Header.Set("Content-Length", fmt.Sprint(len(text)))
	return err
}

// extend adds a field to every message and gives enums a new value. It also gives a grant's time nine decimals, which not every clock has.
func extend(value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			extend(item)
		}
	case map[string]any:
		for key, field := range v {
			switch key {
			case "metadata":
			case "mode", "cause":
				v[key] = "added-later"
			case "grantedAt":
				v[key] = "2026-01-02T15:04:05.123456789Z"
			default:
				extend(field)
			}
		}
		v["addedLater"] = map[string]any{"parts": []int{1}}
	}
}
