package console

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func get(path string, header ...string) *http.Response {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	New().ServeHTTP(w, r)
	return w.Result()
}

func TestFiles(t *testing.T) {
	for path, kind := range map[string]string{
		"/": "text/html; charset=utf-8", "/console/main.js": "text/javascript; charset=utf-8",
		"/console/console.css": "text/css; charset=utf-8", "/console/icon.svg": "image/svg+xml",
	} {
		got := get(path)
		if got.StatusCode != http.StatusOK || got.Header.Get("Content-Type") != kind || got.Header.Get("Cache-Control") != "no-cache" {
			t.Errorf("%s: %d, %v", path, got.StatusCode, got.Header)
		}
		if !strings.HasPrefix(got.Header.Get("Content-Security-Policy"), "default-src 'none'; script-src 'self'; ") {
			t.Errorf("%s: %v", path, got.Header)
		}
		if again := get(path, "If-None-Match", got.Header.Get("Etag")); again.StatusCode != http.StatusNotModified {
			t.Errorf("%s again: %d", path, again.StatusCode)
		}
	}
	for _, path := range []string{"/console/", "/console/index.html", "/console/none.js", "/console/../console.go", "/console/pages/main.js"} {
		if got := get(path); got.StatusCode != http.StatusNotFound {
			t.Errorf("%s: %d", path, got.StatusCode)
		}
	}
}

// TestPagesAreSelfContained checks that no page uses external URLs or inline code. The Content
// Security Policy would block them, and external URLs also fail on a closed network.
func TestPagesAreSelfContained(t *testing.T) {
	address := regexp.MustCompile(`(https?:)?//[a-z][\w.-]*\.[a-z]+[^\s"']*|\bstyle="|<script>|innerHTML`)
	err := fs.WalkDir(files, "pages", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := files.ReadFile(name)
		for _, found := range address.FindAllString(string(text), -1) {
			if !strings.HasPrefix(found, "http://www.w3.org/") { // the SVG namespace
				t.Errorf("%s has %q", name, found)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
