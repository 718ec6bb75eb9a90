package mcpserver

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

var (
	// editTool matches the edit tools of Claude Code, Codex, Copilot CLI, Gemini CLI and VS Code, in
	// lowercase and without underscores. An event without a tool name counts as an edit.
	editTool = regexp.MustCompile(`^(|edit|multiedit|write|notebookedit|applypatch|create|replace|strreplace(editor|basededittool)?|` +
		`.*(write|edit)file|createfile|editfiles|editnotebookfile|inserteditintofile|(multi)?replacestringinfile)$`)
	patchHeader = regexp.MustCompile(`(?m)^[ \t]*\*\*\* (?:(?:Add|Update|Delete) File|Move to):(.*)$`)
)

// Edit is a tool call that a host is about to make.
type Edit struct {
	Files []string // empty if the tool edits nothing
	dir   string
	event string
}

// ReadEdit reads a host's pre-tool event. It fails for an edit whose files it cannot find.
func ReadEdit(input io.Reader) (Edit, error) {
	var event struct {
		Name         string          `json:"hook_event_name"`
		Dir          string          `json:"cwd"`
		Tool         string          `json:"tool_name"`
		Input        json.RawMessage `json:"tool_input"`
		CopilotTool  string          `json:"toolName"`
		CopilotInput json.RawMessage `json:"toolArgs"`
	}
	if err := json.NewDecoder(skipByteOrderMark(input)).Decode(&event); err != nil {
		return Edit{}, fmt.Errorf("invalid hook input (%w); pass the host's JSON event on standard input", err)
	}
	if event.Input == nil {
		event.Input = event.CopilotInput
	}
	var args any
	if text := unquote(event.Input); json.Unmarshal(text, &args) != nil {
		args = string(text) // a bare patch
	}
	tool := cmp.Or(event.Tool, event.CopilotTool)
	if !isEdit(tool, args) {
		return Edit{}, nil
	}
	files := editedFiles(args)
	if len(files) == 0 || slices.Contains(files, "") {
		return Edit{}, fmt.Errorf("the hook input has no readable file path for the tool %s; use another edit tool", quote(tool))
	}
	return Edit{Files: files, dir: event.Dir, event: cmp.Or(event.Name, "PreToolUse")}, nil
}

func skipByteOrderMark(input io.Reader) io.Reader {
	start, _ := io.ReadAll(io.LimitReader(input, int64(len(byteOrderMark)))) // the next read repeats an error
	return io.MultiReader(bytes.NewReader(bytes.TrimPrefix(start, []byte(byteOrderMark))), input)
}

// isEdit recognizes an edit by the tool's name, or by a file with new content.
func isEdit(tool string, args any) bool {
	fields, _ := args.(map[string]any)
	has := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool { return fields[key] != nil })
	}
	if fields["command"] == "view" { // Copilot CLI's editor also reads
		return false
	}
	hasNewContent := has("file_path", "notebook_path") && has("content", "new_string", "new_source", "edits")
	return hasNewContent || editTool.MatchString(strings.ToLower(strings.ReplaceAll(tool, "_", "")))
}

// editedFiles returns the paths in an edit's arguments, with "" for a path that is not a string.
func editedFiles(args any) (files []string) {
	switch args := args.(type) {
	case string:
		for _, header := range patchHeader.FindAllStringSubmatch(args, -1) {
			files = append(files, strings.TrimSpace(header[1]))
		}
	case []any:
		for _, item := range args {
			files = append(files, editedFiles(item)...)
		}
	case map[string]any:
		paths, _ := args["files"].([]any)
		for _, path := range append(paths, args["file_path"], args["notebook_path"], args["path"], args["filePath"]) {
			if file, _ := path.(string); path != nil {
				files = append(files, file)
			}
		}
		files = append(files, editedFiles([]any{args["command"], args["input"], args["patch"], args["replacements"]})...)
	}
	return files
}
