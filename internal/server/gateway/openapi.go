package gateway

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/distlock/distlock/proto/distlock/v1"

	"github.com/distlock/distlock/internal/duration"
)

// object is a JSON object.
type object = map[string]any

// Document returns the API's OpenAPI 3 document, generated from the descriptors and this
// package's JSON mapping. docs/openapi.json is a copy.
func Document() []byte {
	s := schemas{}
	paths := object{}
	failure := s.message((&pb.Failure{}).ProtoReflect().Descriptor())
	for _, m := range methods() {
		service := string(m.Parent().Name())
		call := object{
			"operationId": service + "_" + string(m.Name()), "tags": []string{service}, "summary": service + "." + string(m.Name()),
		}
		describe(call, m)
		if m.verb == http.MethodGet {
			call["parameters"] = s.parameters(m)
		} else {
			call["requestBody"] = object{"required": true, "content": content("application/json", s.message(m.Input()))}
		}
		responses := object{"200": s.response(m)}
		for _, status := range errorStatuses() {
			responses[strconv.Itoa(status)] = object{"$ref": "#/components/responses/Failure"}
		}
		call["responses"] = responses
		paths[m.path] = object{strings.ToLower(m.verb): call}
	}
	text, err := json.MarshalIndent(object{
		"openapi": "3.0.3",
		"info": object{
			"title": "distlock", "version": "v1",
			"description": "Expiring leases, locks held under them, and monotonically increasing fencing tokens.",
		},
		"paths":    paths,
		"security": []object{{}, {"token": []string{}}},
		"components": object{
			"schemas": s, "responses": object{"Failure": object{"description": "The call failed, or its outcome is unknown.", "content": content("application/json", failure)}},
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		},
	}, "", "  ")
	if err != nil {
		panic(err) // it has only strings, numbers, lists and maps
	}
	return append(text, '\n')
}

var document = sync.OnceValue(Document)

var protoComments = sync.OnceValue(comments)

// describe adds d's .proto comment to its part of the document. References are skipped, because
// a $ref cannot have sibling keys.
func describe(part object, d protoreflect.Descriptor) object {
	if text := protoComments()[strings.TrimPrefix(string(d.FullName()), "distlock.v1.")]; text != "" && part["$ref"] == nil {
		part["description"] = text
	}
	return part
}

func content(kind string, schema object) object { return object{kind: object{"schema": schema}} }

// schemas holds message schemas by name.
type schemas object

// message returns a reference to a message's schema.
func (s schemas) message(d protoreflect.MessageDescriptor) object {
	name := string(d.Name())
	if d.Parent() != d.ParentFile() {
		name = string(d.Parent().Name()) + name
	}
	ref := object{"$ref": "#/components/schemas/" + name}
	if s[name] != nil {
		return ref
	}
	schema := object{"type": "object"}
	describe(schema, d)
	s[name] = schema
	isRequest := requests[d.FullName()]
	properties, always := object{}, []string{}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		properties[f.JSONName()] = describe(s.field(f, isRequest), f)
		if !isRequest && (f.Message() == nil || f.IsList() || f.IsMap()) {
			always = append(always, f.JSONName())
		}
	}
	schema["properties"] = properties
	if isRequest {
		schema["additionalProperties"] = false
	}
	if len(always) > 0 {
		schema["required"] = always
	}
	return ref
}

// requests are the messages that clients send.
var requests = func() map[protoreflect.FullName]bool {
	all := map[protoreflect.FullName]bool{}
	for _, m := range methods() {
		all[m.Input().FullName()] = true
	}
	return all
}()

func (s schemas) field(f protoreflect.FieldDescriptor, isRequest bool) object {
	switch {
	case f.IsMap():
		return object{"type": "object", "additionalProperties": s.value(f.MapValue(), isRequest)}
	case f.IsList():
		return object{"type": "array", "items": s.value(f, isRequest)}
	}
	return s.value(f, isRequest)
}

func (s schemas) value(f protoreflect.FieldDescriptor, isRequest bool) object {
	switch {
	case isID(f):
		return object{"type": "string", "pattern": "^[0-9]{1,19}$"}
	case f.Enum() != nil:
		words := enumNames(f.Enum())
		if !isRequest && enumName(f.Enum(), 0) == "" {
			words = append(words, "")
		}
		return object{"type": "string", "enum": words}
	case isDuration(f):
		return object{"type": "string", "pattern": duration.Pattern, "example": "1m30s"}
	case isTime(f):
		return object{"type": "string", "format": "date-time"}
	case f.Message() != nil:
		return s.message(f.Message())
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return object{"type": "string"}
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.Int32Kind:
		return object{"type": "integer", "format": "int32"}
	case protoreflect.Uint32Kind:
		return object{"type": "integer", "minimum": 0, "maximum": 1<<32 - 1}
	}
	return object{"type": "integer", "format": "int64", "minimum": 0, "maximum": 1<<maxIntBits - 1}
}

// parameters returns the parameters of a GET method.
func (s schemas) parameters(m *method) []object {
	list := []object{}
	for i := range m.Input().Fields().Len() {
		f := m.Input().Fields().Get(i)
		list = append(list, object{"name": f.JSONName(), "in": "query", "schema": describe(s.field(f, true), f)})
	}
	if streamType(m) == eventStream {
		list = append(list, object{"name": lastEvent, "in": "header", "schema": object{
			"type": "integer", "format": "int64", "minimum": 0, "maximum": 1<<maxIntBits - 1,
			"description": "The ID of the last event that the client received. The stream resumes after it, regardless of fromRevision. Browsers send this header automatically.",
		}})
	}
	return list
}

// response describes a method's successful response. OpenAPI 3.0 has no schema for stream events,
// so they are declared as text and explained in the description.
func (s schemas) response(m *method) object {
	switch streamType(m) {
	case "":
		return object{"description": "Success.", "content": content("application/json", s.message(m.Output()))}
	case eventStream:
		s.message(m.Output())
		return object{
			"description": "Server-sent events, streamed until the client or the server disconnects. Each event's data is a " + string(m.Output().Name()) +
				" in JSON, and its id is the revision. An event named failure ends the stream; its data is a Failure.",
			"content": object{eventStream: object{"schema": object{"type": "string"}, "example": retryField + "id: 7\ndata: {\"events\":[],\"revision\":7}\n\n"}},
		}
	}
	return object{"description": "The backup file.", "content": content(streamType(m), object{"type": "string", "format": "binary"})}
}
