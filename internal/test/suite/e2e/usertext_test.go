//go:build full && linux

package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/usertext"
)

// checkEscaped checks that human-readable output contains each value in escaped form and has no
// hidden characters.
func checkEscaped(t *testing.T, what, text string, values ...string) {
	t.Helper()
	if at := strings.IndexFunc(text, func(r rune) bool { return r != '\n' && escape.Hidden(r) }); at >= 0 {
		t.Errorf("%s has a hidden character: %q", what, text[max(at-40, 0):min(at+40, len(text))])
	}
	for _, v := range values {
		if !strings.Contains(text, escape.Value(v)) {
			t.Errorf("%s lacks %s:\n%s", what, escape.Value(v), text)
		}
	}
}

// checkExact checks that the documents decoded by next contain each value unchanged.
func checkExact(t *testing.T, what string, next func(any) error, values ...string) {
	t.Helper()
	found := map[string]bool{}
	var gather func(any)
	gather = func(v any) {
		switch v := v.(type) {
		case string:
			found[v] = true
		case []any:
			for _, inner := range v {
				gather(inner)
			}
		case map[string]any:
			for key, inner := range v {
				found[key] = true
				gather(inner)
			}
		}
	}
	for {
		var v any
		if err := next(&v); err == io.EOF {
			break
		} else if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		gather(v)
	}
	for _, v := range values {
		if !found[v] {
			t.Errorf("%s lacks %+q", what, v)
		}
	}
}

func checkExactJSON(t *testing.T, what, text string, values ...string) {
	t.Helper()
	checkExact(t, what, json.NewDecoder(strings.NewReader(text)).Decode, values...)
}

// TestUserTextStaysText sends text that a terminal or parser might interpret through every CLI and
// server output. Human-readable output must show all of it, and machine-readable output must
// preserve the exact values. The console has its own test.
func TestUserTextStaysText(t *testing.T) {
	t.Parallel()
	dir, at := t.TempDir(), process.FreeAddress(t)
	file := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	out, err := exec.Command(process.Binary, "token", "new", "ops", "--tokens", filepath.Join(dir, "tokens")).Output()
	if err != nil {
		t.Fatal(err)
	}
	ops := file("ops", string(out))
	policy := file("policy", `
roles: {user: {rules: [{prefix: "", allow: [acquire, read, watch]}]}}
bindings: [{role: user, principals: [anonymous]}, {role: operator, principals: ["token:ops"]}]
`)
	flags := []string{"--in-memory", "--http-address", at, "--policy", policy, "--tokens", filepath.Join(dir, "tokens")}
	audit := filepath.Join(dir, "audit")
	s := process.StartServer(t, append(flags, "--audit-log", audit)...)
	ctx := t.Context()
	operator := process.NewClient(t, []string{s.Address}, client.WithCallTimeout(time.Hour), client.WithTokenFile(ops))

	status, err := operator.Admin().Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	from := fmt.Sprint(status.Revision + 1)
	names, texts := []string{}, usertext.Samples
	for i, text := range texts {
		name := text
		var held *client.Lock
		hold := func() (err error) {
			held, err = s.Client().Acquire(ctx, name, client.Owner(text), client.Metadata(map[string]string{text: text}), client.Value(text), client.TTL(time.Hour), client.NoRenew())
			return err
		}
		if err := hold(); err != nil { // such names are invalid and occur only in old data
			if out, code := s.Try("lock", "acquire", "--", name); code != 2 {
				t.Errorf("%+q: exit code %d: %s", name, code, out)
			} else {
				checkEscaped(t, "the invalid name error", out)
			}
			if name = fmt.Sprint("plain", i); hold() != nil {
				t.Fatal(err)
			}
		}
		if err := operator.Recall(ctx, name, client.RecallRequest{Token: held.Token(), Within: time.Hour, Reason: text, By: text}); err != nil {
			t.Fatal(err)
		}
		names = append(names, name)
		quoted := escape.Text(strconv.Quote(name))

		out, code := s.Try("lock", "acquire", "--wait", "1ms", "--", name)
		checkEscaped(t, "the not-acquired error", out, text)
		if code != 75 || !strings.Contains(out, quoted) {
			t.Errorf("exit code %d without %s: %s", code, quoted, out)
		}
		out, code = s.Try("lock", "release", "--force", "--yes", "--", name)
		checkEscaped(t, "the permission error", out)
		if code != 1 || !strings.Contains(out, quoted) {
			t.Errorf("exit code %d without %s: %s", code, quoted, out)
		}
		checkEscaped(t, "lock get", s.Must("lock", "get", "--", name), name, text)
		checkExactJSON(t, "lock get", s.Must("lock", "get", "-o", "json", "--", name), name, text)
	}

	get := func(path string) io.Reader {
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+path, nil)
		req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(out)))
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return resp.Body
	}
	checkExact(t, "the HTTP listing", json.NewDecoder(get("/v1/locks/list")).Decode, slices.Concat(names, texts)...)
	for _, list := range []string{"lock", "lease"} {
		checkEscaped(t, list+" ls", s.Must(list, "ls"), slices.Concat(names, texts)...)
		checkEscaped(t, list+" ls -o wide", s.Must(list, "ls", "-o", "wide"), slices.Concat(names, texts)...)
		for _, format := range []string{"json", "jsonl", "yaml"} {
			out, what := s.Must(list, "ls", "-o", format), list+" ls -o "+format
			checkEscaped(t, what, out)
			next := json.NewDecoder(strings.NewReader(out)).Decode
			if format == "yaml" {
				next = yaml.NewDecoder(strings.NewReader(out)).Decode
			}
			checkExact(t, what, next, slices.Concat(names, texts)...)
		}
	}
	if got := strings.Split(strings.TrimSuffix(s.Must("lock", "ls", "-o", "name", "-0"), "\x00"), "\x00"); !slices.Equal(got, slices.Sorted(slices.Values(names))) {
		t.Errorf("-o name -0 has %+q", got)
	}

	for _, name := range names {
		checkEscaped(t, "lock release", s.Must("lock", "release", "--force", "--yes", "--by", name, "--token-file", ops, "--", name), name)
	}
	s.Must("lock", "acquire", "last")
	watch := func(format string) string {
		cmd := s.UntimedCommand("lock", "watch", "--from", from, "-o", format)
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		return readUntilLast(t, out)
	}
	checkEscaped(t, "lock watch", watch("table"), slices.Concat(names, texts)...)
	events := watch("json")
	checkEscaped(t, "lock watch -o json", events)
	checkExactJSON(t, "lock watch -o json", events, slices.Concat(names, texts)...)

	var data strings.Builder
	for line := range strings.Lines(readUntilLast(t, get("/v1/locks/watch?fromRevision="+from))) {
		if text, ok := strings.CutPrefix(line, "data: "); ok {
			data.WriteString(text)
		}
	}
	checkExactJSON(t, "the HTTP events", data.String(), slices.Concat(names, texts)...)

	metrics, err := io.ReadAll(get("/metrics"))
	if err != nil || !strings.Contains(string(metrics), "distlock_grants_total") {
		t.Errorf("the metrics are %q, %v", metrics, err)
	}
	checkEscaped(t, "the metrics", string(metrics))
	for _, text := range texts {
		if strings.Contains(string(metrics), text) || strings.Contains(string(metrics), escape.Value(text)) {
			t.Errorf("the metrics have %+q", text)
		}
	}

	s.Stop(syscall.SIGTERM)
	written, err := os.ReadFile(audit)
	if err != nil {
		t.Fatal(err)
	}
	checkEscaped(t, "the audit log", string(written))
	checkExactJSON(t, "the audit log", string(written), names...)

	names = names[:10]                                   // further denials in the same second are counted but not logged
	for _, format := range []string{"json", "console"} { // without --audit-log, audit records go to the server log
		s := process.StartServer(t, append(flags, "--log-format", format)...)
		for _, name := range names {
			s.Try("lock", "release", "--force", "--yes", "--", name)
		}
		s.Stop(syscall.SIGTERM)
		checkEscaped(t, "the log", s.Logs())
		var fields strings.Builder
		for line := range strings.Lines(s.Logs()) {
			if at := strings.Index(line, "{"); at >= 0 {
				fields.WriteString(line[at:])
			}
		}
		checkExactJSON(t, "the log", fields.String(), names...)
	}
}

// readUntilLast reads events until the first one for the lock "last".
func readUntilLast(t *testing.T, from io.Reader) string {
	t.Helper()
	var text strings.Builder
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		text.WriteString(lines.Text() + "\n")
		if strings.Contains(lines.Text(), `"name":"last"`) || strings.Contains(lines.Text(), " last ") {
			return text.String()
		}
	}
	t.Fatalf("the event stream ended early: %v", lines.Err())
	return ""
}
