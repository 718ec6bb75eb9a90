//go:build unix

package mcpserver

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
)

func (w *world) runHook(cfg Config, event string, output io.Writer) string {
	edit, err := ReadEdit(strings.NewReader(event))
	if err == nil {
		err = CheckEdit(context.Background(), w.other, cfg, edit, output)
	}
	return fmt.Sprint(err)
}

func TestReadEdit(t *testing.T) {
	const unreadable = "the hook input has no readable file path *"
	patch := strconv.Quote("*** Begin Patch\r\n*** Update File: a\r\n*** Move to: b\n+*** Add File: no\n *** Add File: c\n*** Delete File: d\n*** End Patch")
	event := func(tool, input string) string { return `{"tool_name": "` + tool + `", "tool_input": ` + input + `}` }
	for _, c := range [][2]string{
		{event("Write", `{"file_path": "a", "content": `+patch+`}`), "[a]"},
		{byteOrderMark + event("NotebookEdit", `{"notebook_path": "a"}`), "[a]"},
		{event("replace", `{"file_path": "a"}`), "[a]"},
		{event("write_file", `{"file_path": "a"}`), "[a]"},
		{event("apply_patch", `{"command": `+patch+`}`), "[a b c d]"},
		{event("Edit", patch), "[a b c d]"},
		{event("multi_replace_string_in_file", `{"replacements": [{"filePath": "a"}, {"filePath": "b"}]}`), "[a b]"},
		{event("custom", `{"file_path": "a", "content": ""}`), "[a]"},
		{`{"toolName": "create", "toolArgs": "{\"path\": \"a\"}"}`, "[a]"},
		{`{"toolName": "edit", "toolArgs": {"path": "a"}}`, "[a]"},
		{event("str_replace_editor", `{"command": "view", "path": "a"}`), "[]"},
		{event("Read", `{"file_path": "a"}`), "[]"},
		{event("TodoWrite", `{}`), "[]"},
		{event("mcp__distlock__acquire", `{"files": ["a"]}`), "[]"},
		{event("Edit", `{"file_path": 1, "path": "a"}`), unreadable},
		{event("apply_patch", `{"command": "--- a"}`), unreadable},
		{`{}`, unreadable},
		{``, "invalid hook input*"},
	} {
		edit, err := ReadEdit(strings.NewReader(c[0]))
		got := fmt.Sprint(edit.Files)
		if err != nil {
			got = err.Error()
		}
		match(t, c[0]+": "+got, c[0]+": "+c[1])
	}
}

func TestHookFollowsGrantAndRecall(t *testing.T) {
	root := checkout(t)
	touch(t, root+"/a")
	paths := NewPaths(root, "shop")
	inBubble(t, func(t *testing.T, w *world) {
		check := func(wantErr, wantOutput string) {
			t.Helper()
			var output strings.Builder
			match(t, w.runHook(Config{Owner: "a", Paths: paths}, `{"tool_input": {"file_path": "a"}}`, &output), wantErr)
			match(t, strings.TrimSpace(output.String()), wantOutput)
		}
		held, a := w.hold("file:shop/a"), w.agentIn("a", paths)
		pending := a.start(t.Context(), "acquire", `{"files": ["a"], "reason": "r"}`)
		time.Sleep(2 * deliveryWindow)
		w.check(held.Release(t.Context()))
		match(t, <-pending, `HELD*`, confirmGrant)
		check(`the grant of "file:shop/a" is unconfirmed*`, "")

		// The next call makes up for a failure to record the report.
		w.Cut()
		a.want("status", `{}`, `HELD*`, statusHint)
		w.Restore()
		synctest.Wait()
		check(`the grant of "file:shop/a" is unconfirmed*`, "")
		a.want("who", `{}`, `"file:shop/a": held by this session *`)
		check("<nil>", "")

		w.check(w.other.Recall(t.Context(), "file:shop/a", client.RecallRequest{Within: time.Minute}))
		check("<nil>", `{"hookSpecificOutput":{"additionalContext":"RECALLED \"file:shop/a\" by *","hookEventName":"PreToolUse"}}`)
	})
}

func TestHookFailsClosed(t *testing.T) {
	root := checkout(t)
	touch(t, root+"/src/a")
	inBubble(t, func(t *testing.T, w *world) {
		w.agentIn("a", NewPaths(root, "")).want("acquire", `{"files": ["src/a"], "reason": "r"}`, `HELD*`)
		w.agentIn("b", NewPaths(root, "")).want("acquire", `{"files": ["src/a"], "reason": "r"}`, `WAITING*`, `* [error]`)
		check := func(owner, input, want string) { // without a working directory
			t.Helper()
			match(t, w.runHook(Config{Owner: owner}, strings.ReplaceAll(input, "ROOT", root), io.Discard), want)
		}
		const edit = `{"tool_input": {"file_path": "ROOT/alias/./a"}}`
		check("a", edit, "<nil>")
		check("a", `{"cwd": "ROOT/src", "tool_input": {"notebook_path": "a"}}`, "<nil>")
		check("b", edit, `this session (b) does not hold the lock "file:*/src/a": held by "a" since * the same --session`)
		check("a", `{"cwd": "ROOT", "tool_input": "*** Update File: src/a\n*** Add File: free"}`, `this session (a) does not hold */free": no holder; call *`)
		check("a", `{"cwd": "ROOT", "tool_input": {"file_path": "alias/../src/a"}}`, `* is ambiguous*`)
		check("a", `{"tool_input": {"file_path": "src/a"}}`, "cannot tell which directory *")
		w.Cut()
		check("a", edit, "cannot check *unreachable*")
	})
}

func TestHoldOfEndedLease(t *testing.T) {
	holder := client.Holder{Owner: "ann", Metadata: map[string]string{reportedKey: "1"}, LeaseEnded: true}
	k := client.LockInfo{Name: "a", Holders: []client.Holder{holder}, HolderCount: 1}
	for owner, want := range map[string]string{"ann": "has lost the lock", "bob": "is being freed"} {
		if _, err := confirmedHold(k, owner, "a"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("edit by %s = %v, want an error with %q", owner, err, want)
		}
	}
}
