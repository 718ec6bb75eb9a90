// Package console serves the web console, a browser client of the HTTP API. The console has
// no privileges beyond those of its user.
//
// The pages are static files embedded in the binary. They have no external dependencies, and
// their Content Security Policy blocks anything from another origin.
//
// `make console` tests the pages in a browser.
package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"time"
)

//go:embed pages
var files embed.FS

// Path is the URL prefix of the assets. The index page is served at /.
const Path = "/console/"

// contentSecurityPolicy allows only same-origin assets and requests. It requires Trusted Types
// and permits no policy for creating them, so a string can never be executed as code.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// file is an embedded file with its media type and ETag.
type file struct {
	text              []byte
	contentType, etag string
}

// New returns the handler for / and everything under Path. Browsers cache the files but
// revalidate them on every load, so they never mix two builds after a server upgrade.
func New() http.Handler {
	all := make(map[string]file)
	err := fs.WalkDir(files, "pages", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := files.ReadFile(name)
		all[Path+path.Base(name)] = file{text, mediaType(name), fmt.Sprintf(`"%x"`, sha256.Sum256(text))}
		return err
	})
	if err != nil {
		panic(err) // cannot happen: the files are embedded
	}
	all["/"] = all[Path+"index.html"]
	delete(all, Path+"index.html") // its URLs are relative to /
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f, ok := all[r.URL.Path]
		if !ok {
			http.Error(w, "page not found: the console is at /", http.StatusNotFound)
			return
		}
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-cache")
		h.Set("Content-Type", f.contentType)
		h.Set("Etag", f.etag)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(f.text))
	})
}

// mediaType returns a file's media type, which must not depend on the host's configuration.
func mediaType(name string) string {
	switch path.Ext(name) {
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	}
	return mime.TypeByExtension(path.Ext(name)) // in Go's built-in table
}
