package rig

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// HTTPResult is the response to an HTTP request.
type HTTPResult struct {
	Code   int
	Body   string
	Header http.Header
}

func (a HTTPResult) Reason() string {
	var f struct{ Reason string }
	json.Unmarshal([]byte(a.Body), &f)
	return f.Reason
}

// Client returns an HTTP client that opens a new connection for each request.
func (r *Server) Client() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: r.Config.Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
}

// DoHTTP makes one HTTP request on a new connection. It is a POST if it has a body. The set
// functions can modify the request.
func (r *Server) DoHTTP(ctx context.Context, path, body string, set ...func(*http.Request)) HTTPResult {
	r.T.Helper()
	verb := http.MethodGet
	if body != "" {
		verb = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, verb, "http://"+r.HTTPAddr().String()+path, strings.NewReader(body))
	if err != nil {
		r.T.Fatal(err)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for _, s := range set {
		s(req)
	}
	resp, err := r.Client().Do(req)
	if err != nil {
		return HTTPResult{Body: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		r.T.Fatal(err)
	}
	return HTTPResult{resp.StatusCode, string(text), resp.Header}
}

// DoHTTPAs is like DoHTTP, but sends the token from the gRPC metadata in ctx.
func (r *Server) DoHTTPAs(ctx context.Context, path, body string) HTTPResult {
	r.T.Helper()
	shown, _ := metadata.FromOutgoingContext(ctx)
	return r.DoHTTP(ctx, path, body, func(r *http.Request) { r.Header["Authorization"] = shown["authorization"] })
}

// Err returns the error that the equivalent gRPC call would return.
func (a HTTPResult) Err() error {
	var f struct {
		Code    codes.Code
		Message string
	}
	if a.Code == http.StatusOK {
		return nil
	}
	if json.Unmarshal([]byte(a.Body), &f) != nil || f.Code == codes.OK {
		return status.Errorf(codes.Unknown, "%d %s", a.Code, a.Body)
	}
	return status.Error(f.Code, f.Message)
}

// Scrape fetches a path from the metrics port, and returns the body and the status code.
func (r *Server) Scrape(path string) (string, int) {
	r.T.Helper()
	scheme := "http://"
	if r.Config.TLSCert != "" {
		scheme = "https://"
	}
	req, err := http.NewRequestWithContext(Soon(r.T), http.MethodGet, scheme+r.MetricsAddr().String()+path, nil)
	if err != nil {
		r.T.Fatal(err)
	}
	resp, err := r.Client().Do(req)
	if err != nil {
		r.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		r.T.Fatal(err)
	}
	return string(text), resp.StatusCode
}
