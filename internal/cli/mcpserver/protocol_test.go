package mcpserver

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"
)

func TestToolsKeepTheirInterface(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		list, err := w.agent("a").ListTools(t.Context(), nil)
		w.check(err)
		var got []string
		for _, tool := range list.Tools {
			schema := tool.InputSchema.(map[string]any)
			hints, _ := json.Marshal(tool.Annotations)
			got = append(got, fmt.Sprint(tool.Name, slices.Sorted(maps.Keys(schema["properties"].(map[string]any))), schema["required"], string(hints)))
		}
		const hints = `{"destructiveHint":false,"idempotentHint":true,"openWorldHint":false,"readOnlyHint":`
		match(t, strings.Join(got, "\n"),
			`acquire[files handle names reason wait_seconds] [reason]`+hints+`false}`,
			`release[all files handle names] <nil>`+hints+`false}`,
			`status[handle] <nil>`+hints+`true}`,
			`who[handle path prefix] <nil>`+hints+`true}`)
	})
}

func TestLooseArguments(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.agent("a")
		for _, args := range []string{
			`{"names": ["12"], "reason": "1", "files": null, "wait_seconds": null, "handle": null}`,
			`{"names": "[\"12\"]", "reason": "1", "files": "", "wait_seconds": "0.5"}`,
			`{"names": "12", "reason": "1", "handle": "None"}`,
			`"{\"names\": [\"12\"], \"reason\": \"1\"}"`,
		} {
			a.want("acquire", args, `HELD "12" (*`)
			a.want("release", `{"all": "true"}`, `RELEASED "12"`)
		}
		a.want("who", `null`, `No matching*`)
		a.want("acquire", `{"names": "['x']", "reason": "r"}`, `validating* [error]`)
		a.want("acquire", `{"names": ["x"], "reason": "r", "wait_seconds": "601"}`, `validating* [error]`)
	})
}

func TestMalformedLinesKeepSession(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		in, input := io.Pipe()
		output, out := io.Pipe()
		defer input.Close()
		go Serve(t.Context(), w.other, Config{}, in, out)
		responses := bufio.NewScanner(output)
		const ping, pong = `{"jsonrpc": "2.0", "id": "p", "method": "ping"}`, `*"id":"p","result"*`
		for _, c := range [][2]string{
			{`{"jsonrpc": }`, `*-32700*"id":null*`},
			{ping + ping, `*-32700*`},
			{`"` + strings.Repeat("x", mcp.DefaultMaxLineLength) + `"`, `*-32700*`},
			{`[]`, `*-32600*`},
			{`{"id": 7, "method": "ping"}`, `*-32600*"id":7*`},
			{`{"jsonrpc": "2.0", "id": {}, "method": "ping"}`, `*-32600*"id":null*`},
			{`{"jsonrpc": "2.0", "id": null, "error": {"code": -32700, "message": "x"}}` + "\n\n" + ping, pong},
			{byteOrderMark + ping + " \r", pong},
			{`[` + ping + `]`, `*-32600*`},
			{`{"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {"protocolVersion": "2025-03-26"}}`, `*"2025-03-26"*`},
			{`[` + ping + `,` + ping + `]`, `*-32600*`},
			{`[` + ping + `]`, `[` + pong},
		} {
			fmt.Fprintln(input, c[0])
			responses.Scan()
			match(t, responses.Text(), c[1])
		}
	})
}

func TestWindowsPaths(t *testing.T) {
	for want, files := range map[string][]string{
		`C:\src\a.go`:       {`C:\src\a.go`, `c:/src/a.go`, `\\?\C:\src\a.go`, `//./c:/src/a.go`, rootDirectory("file:///c%3A/src/a.go", "windows")},
		`\\host\share\a.go`: {`\\host\share\a.go`, `\\?\UNC\host\share\a.go`, rootDirectory("file://host/share/a.go", "windows")},
		`..\.\a.go`:         {`.././a.go`},
		"":                  {`\src\a.go`, `/c/src/a.go`, `C:a.go`, `\\?\Volume{1}\a.go`, `\\.\pipe\a`, `a.go:stream`, `a.go.`, `src \a.go`},
	} {
		for _, file := range files {
			if got, err := windowsPath(file); got != want || (err != nil) != (want == "") {
				t.Errorf("windowsPath(%s) = %s, %v, want %q", file, got, err, want)
			}
		}
	}
}
