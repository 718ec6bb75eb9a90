package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestUnknownPathGetsAdvice(t *testing.T) {
	handler := New(1000, nil, nil, nil)
	for request, want := range map[string]string{
		"GET /healthz":      "use /readyz or /livez",
		"GET /ui/":          "the console is at /",
		"GET /api/v1/locks": "try GET /v1/locks/list",
		"GET /v1/lease/ls":  "try GET /v1/leases/list",
		"GET /v1/locks/top": "try GET /v1/locks/contention",
		"GET /v1/locks/a/b": "try GET /v1/locks/get",
		"PUT /v1/locks/a":   "try POST /v1/locks/acquire",
		"GET /nonsense":     "method; see /openapi.json",
	} {
		verb, path, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), verb, path, http.NoBody))
		if w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s = %d %s, want 404 with %q", request, w.Code, w.Body, want)
		}
	}
}

func TestUnknownFieldGetsAdvice(t *testing.T) {
	for key, want := range map[string]string{"name": "the list names?", "TTL": "mean ttl?", "timeout": "mean wait?", "future": ": unknown field"} {
		err := Unmarshal(t.Context(), []byte(`{"`+key+`":1}`), &pb.AcquireRequest{})
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("error for %s = %v, want the suffix %q", key, err, want)
		}
	}
}
