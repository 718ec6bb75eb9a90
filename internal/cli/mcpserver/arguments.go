package mcpserver

import (
	"encoding/json"
	"slices"
	"strings"
)

// normalizeArguments rewrites the loose forms that hosts and models send, where they have only one
// meaning. It leaves everything else to the schema. It also returns the call's handle.
func normalizeArguments(raw json.RawMessage) (normal json.RawMessage, handle string) {
	var args map[string]any
	if json.Unmarshal(unquote(raw), &args) != nil {
		return raw, ""
	}
	kept := map[string]any{}
	for key, value := range args {
		if text, ok := value.(string); ok {
			value = parseArgument(key, text)
		}
		if value != nil {
			kept[key] = value
		}
	}
	handle, _ = kept["handle"].(string)
	normal, _ = json.Marshal(kept) // the values came from JSON
	return normal, handle
}

// parseArgument returns the value of an argument that arrived as a string, or nil for no value.
func parseArgument(key, text string) any {
	if key == "handle" && slices.Contains([]string{"null", "none", "nil", "undefined"}, strings.ToLower(text)) {
		return nil
	}
	isList := key == "files" || key == "names"
	if !isList && key != "wait_seconds" && key != "all" {
		return text
	}
	var value any
	if text == "" || text == "null" {
		return nil
	}
	err := json.Unmarshal([]byte(text), &value)
	if _, gotList := value.([]any); err == nil && gotList == isList {
		return value
	}
	mayBeSeveral := strings.ContainsAny(text, ", \t\n\"'") || strings.HasSuffix(text, "]")
	if isList && !mayBeSeveral {
		return []string{text}
	}
	return text
}

// unquote returns the content of a JSON string, and any other JSON value as it is.
func unquote(raw json.RawMessage) []byte {
	var text string
	if json.Unmarshal(raw, &text) == nil && text != "" {
		return []byte(text)
	}
	return raw
}
