package gateway

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
)

// documentPart returns the object at a path of keys in the OpenAPI document, or nil. It follows references.
func documentPart(t *testing.T) func(keys ...string) object {
	var root object
	if err := json.Unmarshal(Document(), &root); err != nil {
		t.Fatal(err)
	}
	var find func(keys ...string) object
	find = func(keys ...string) object {
		part := root
		for _, key := range keys {
			part, _ = part[key].(object)
			if ref, ok := part["$ref"].(string); ok {
				part = find(strings.Split(ref, "/")[1:]...)
			}
		}
		return part
	}
	return find
}

// TestOpenAPIDeclaresClusterHeader matters because a generated client sends only declared headers.
func TestOpenAPIDeclaresClusterHeader(t *testing.T) {
	find := documentPart(t)
	if got := find("components", "parameters", "Cluster"); got["name"] != "Distlock-Cluster" || got["in"] != "header" || got["required"] != nil {
		t.Errorf("parameter = %v, want the optional header Distlock-Cluster", got)
	}
	for _, m := range methods() {
		parameters, _ := find("paths", m.path, strings.ToLower(m.verb))["parameters"].([]any)
		if !slices.ContainsFunc(parameters, func(p any) bool { return p.(object)["$ref"] == "#/components/parameters/Cluster" }) {
			t.Errorf("%s has no parameter for Distlock-Cluster", m.path)
		}
	}
	for _, path := range []string{"/v1/locks/acquire", "/v1/leases/grant"} {
		if find("paths", path, "post", "responses", "200", "headers", "Distlock-Cluster") == nil {
			t.Errorf("the response of %s has no Distlock-Cluster header", path)
		}
	}
}

// TestOpenAPIResponsesAreOpen checks that the document has no constraint with which a generated client would reject
// a response of this or a later release. Requests stay closed, because the server rejects unknown fields.
func TestOpenAPIResponsesAreOpen(t *testing.T) {
	find := documentPart(t)
	for name := range find("components", "schemas") {
		schema, isRequest := find("components", "schemas", name), strings.HasSuffix(name, "Request") && name != "KeepAliveResponseRequest"
		if schema["type"] == "object" && schema["additionalProperties"] != !isRequest {
			t.Errorf("additionalProperties of %s = %v, want %v", name, schema["additionalProperties"], !isRequest)
		}
		if isRequest {
			continue
		}
		for field := range find("components", "schemas", name, "properties") {
			value := maps.Clone(find("components", "schemas", name, "properties", field))
			maps.Copy(value, find("components", "schemas", name, "properties", field, "items"))
			if value["enum"] != nil || value["pattern"] != nil {
				t.Errorf("%s.%s = %v, want no enum and no pattern", name, field, value)
			}
		}
	}
}

// TestOpenAPITimesAreStrings matters because generated C# rejects a date-time with nanoseconds.
func TestOpenAPITimesAreStrings(t *testing.T) {
	if strings.Contains(string(Document()), `"date-time"`) {
		t.Error("the document uses the format date-time")
	}
	got := documentPart(t)("components", "schemas", "Hold", "properties", "grantedAt")
	if description, _ := got["description"].(string); got["type"] != "string" || !strings.Contains(description, "RFC 3339") {
		t.Errorf("grantedAt = %v, want a string whose description names RFC 3339", got)
	}
}

// TestOpenAPIRequestsRequireNothing includes the messages inside requests, which generated clients would refuse to leave incomplete.
func TestOpenAPIRequestsRequireNothing(t *testing.T) {
	find := documentPart(t)
	for _, name := range []string{"AcquireRequest", "ReleaseRequest", "Outcome"} {
		if schema := find("components", "schemas", name); schema == nil || schema["required"] != nil {
			t.Errorf("%s = %v, want a schema without required fields", name, schema)
		}
	}
}
