package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/escape"
)

// The JSON of messages, by the rules of docs/api.md. The descriptors say all
// that there is to know: a new field needs no code here.

// isID reports whether a field has request ids: they exceed 2^53, so they are
// text.
func isID(f protoreflect.FieldDescriptor) bool {
	return strings.HasSuffix(strings.TrimSuffix(string(f.Name()), "s"), "request_id")
}

func isDuration(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Message().FullName() == "google.protobuf.Duration"
}

func isTime(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Message().FullName() == "google.protobuf.Timestamp"
}

// word is how an enum's value is written. What is not set is empty; a mode that
// is not set is exclusive.
func word(e protoreflect.EnumDescriptor, n protoreflect.EnumNumber) string {
	v := e.Values().ByNumber(n)
	switch {
	case v == nil: // of a newer build
		return strconv.Itoa(int(n))
	case n == 0 && e.Name() == "Mode":
		n = 1
	case n == 0:
		return ""
	}
	prefix := strings.TrimSuffix(string(e.Values().ByNumber(0).Name()), "UNSPECIFIED")
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(string(e.Values().ByNumber(n).Name()), prefix), "_", "-"))
}

// maxNumber are the bits of the largest number that JSON holds everywhere. A larger
// one may be another by now.
const maxNumber = 53

// Marshal returns a message's JSON, without hidden characters.
func Marshal(m proto.Message) []byte {
	w := writer{}
	w.out.Grow(proto.Size(m) * 5 / 4) // about right where it matters: for long lists
	w.text = json.NewEncoder(&w.out)
	w.text.SetEscapeHTML(false)
	w.message(m.ProtoReflect())
	return escape.JSON(w.out.Bytes())
}

type writer struct {
	out  bytes.Buffer
	text *json.Encoder // to out
}

func (w *writer) string(s string) {
	w.text.Encode(s)                // a string and a buffer: it cannot fail
	w.out.Truncate(w.out.Len() - 1) // the end of the line
}

// separate writes the comma before any item of a list or object but the first.
func (w *writer) separate() {
	if last := w.out.Bytes()[w.out.Len()-1]; last != '{' && last != '[' {
		w.out.WriteByte(',')
	}
}

// key starts a member of an object.
func (w *writer) key(name string) {
	w.separate()
	w.string(name)
	w.out.WriteByte(':')
}

func (w *writer) message(m protoreflect.Message) {
	w.out.WriteByte('{')
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		v := m.Get(f)
		if f.Message() != nil && !f.IsList() && !f.IsMap() {
			if d, ok := v.Message().Interface().(*durationpb.Duration); !m.Has(f) || ok && d.AsDuration() == 0 {
				continue
			}
		}
		w.key(f.JSONName())
		switch {
		case f.IsMap():
			var keys []string
			for key := range v.Map().Range {
				keys = append(keys, key.String())
			}
			slices.Sort(keys)
			w.out.WriteByte('{')
			for _, key := range keys {
				w.key(key)
				w.one(f.MapValue(), v.Map().Get(protoreflect.ValueOfString(key).MapKey()))
			}
			w.out.WriteByte('}')
		case f.IsList():
			w.out.WriteByte('[')
			for i := range v.List().Len() {
				w.separate()
				w.one(f, v.List().Get(i))
			}
			w.out.WriteByte(']')
		default:
			w.one(f, v)
		}
	}
	w.out.WriteByte('}')
}

func (w *writer) one(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch {
	case isID(f):
		w.string(v.String())
	case f.Enum() != nil:
		w.string(word(f.Enum(), v.Enum()))
	case isDuration(f):
		w.string(v.Message().Interface().(*durationpb.Duration).AsDuration().String())
	case isTime(f):
		w.string(v.Message().Interface().(*timestamppb.Timestamp).AsTime().Format(time.RFC3339Nano))
	case f.Message() != nil:
		w.message(v.Message())
	case f.Kind() == protoreflect.StringKind:
		w.string(v.String())
	default: // a number, true or false
		w.out.WriteString(v.String())
	}
}

// FieldError says which field of a request is wrong, by its name in the API, and
// what it must be.
type FieldError struct{ Field, Msg string }

// Error implements error.
func (e *FieldError) Error() string { return e.Field + ": " + e.Msg }

func wrong(field, format string, args ...any) error {
	return &FieldError{field, fmt.Sprintf(format, args...)}
}

// Unmarshal reads a request's JSON into an empty message. It takes nothing that
// the rules do not have. Errors: *FieldError; that of ctx, once it has ended.
func Unmarshal(ctx context.Context, data []byte, m proto.Message) error {
	data = bytes.TrimPrefix(data, []byte("\ufeff")) // a byte-order mark, which PowerShell sends
	if !utf8.Valid(data) {                          // encoding/json would put other characters in its place
		return wrong("request", "must be valid UTF-8")
	}
	r := reader{json.NewDecoder(bytes.NewReader(data)), ctx, data}
	r.UseNumber()
	err := r.message("request", m.ProtoReflect())
	if err == nil {
		if _, end := r.Token(); !errors.Is(end, io.EOF) {
			err = wrong("request", "must be one JSON object, and goes on after it")
		}
	}
	return err
}

type reader struct {
	*json.Decoder
	ctx context.Context
	all []byte // what the decoder reads
}

// token reads the next token. It looks at no other part of the request, so that the
// work grows only with its size.
func (r reader) token(field string) (json.Token, error) {
	if err := r.ctx.Err(); err != nil {
		return nil, err
	}
	begin := r.InputOffset()
	t, err := r.Token()
	if err != nil {
		return nil, wrong("request", "is not JSON at byte %d, in %s", r.InputOffset(), field)
	}
	if s, ok := t.(string); ok && strings.ContainsRune(s, utf8.RuneError) && hasLoneSurrogate(r.all[begin:r.InputOffset()]) {
		return nil, wrong(field, "has half a surrogate pair")
	}
	return t, nil
}

// hasLoneSurrogate reports whether a valid JSON string escapes half a surrogate pair.
// encoding/json decodes that to utf8.RuneError, so that names that differ would be the
// same.
func hasLoneSurrogate(text []byte) bool {
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' {
			continue
		}
		switch half := escaped(text[i:]); {
		case !utf16.IsSurrogate(half):
			i++ // what is escaped may be a backslash
		case utf16.DecodeRune(half, escaped(text[i+len(`\uXXXX`):])) == utf8.RuneError:
			return true
		default:
			i += len(`\uXXXX\uXXXX`) - 1
		}
	}
	return false
}

// escaped returns the character of the escape \uXXXX at the start of text; 0 for none.
func escaped(text []byte) rune {
	if !bytes.HasPrefix(text, []byte(`\u`)) {
		return 0
	}
	n, _ := strconv.ParseUint(string(text[2:6]), 16, 16) // valid, as the decoder has read it
	return rune(n)
}

// items reads what is between two delimiters.
func (r reader) items(field string, begin json.Delim, what string, item func() error) error {
	t, err := r.token(field)
	if err != nil {
		return err
	}
	if t != begin {
		return wrong(field, "must be %s", what)
	}
	for r.More() {
		if err := item(); err != nil {
			return err
		}
	}
	_, err = r.token(field)
	return err
}

// object reads an object's members, each once.
func (r reader) object(field string, member func(key string) error) error {
	seen := make(map[string]bool)
	return r.items(field, '{', "an object", func() error {
		t, err := r.token(field)
		if err != nil {
			return err
		}
		key := t.(string)
		if seen[key] {
			return wrong(field, "has %.100q twice", key)
		}
		seen[key] = true
		return member(key)
	})
}

func (r reader) message(field string, m protoreflect.Message) error {
	return r.object(field, func(key string) error {
		f, err := fieldOf(m.Descriptor(), key)
		if err != nil {
			return err
		}
		name := string(f.Name())
		if null, err := r.null(name); null || err != nil {
			return err
		}
		switch {
		case f.IsMap():
			to := m.Mutable(f).Map()
			return r.object(name, func(key string) error {
				v, err := r.one(name, f.MapValue(), to.NewValue())
				if err == nil {
					to.Set(protoreflect.ValueOfString(key).MapKey(), v)
				}
				return err
			})
		case f.IsList():
			to := m.Mutable(f).List()
			return r.items(name, '[', "a list", func() error {
				v, err := r.one(name, f, to.NewElement())
				if err == nil {
					to.Append(v)
				}
				return err
			})
		}
		v, err := r.one(name, f, m.NewField(f))
		if err == nil {
			m.Set(f, v)
		}
		return err
	})
}

// null skips the value of a field if it is null, which stands for a field that is not
// set.
func (r reader) null(field string) (bool, error) {
	if !bytes.HasPrefix(bytes.TrimLeft(r.all[r.InputOffset():], ": \t\r\n"), []byte("null")) {
		return false, nil
	}
	_, err := r.token(field)
	return true, err
}

// fieldOf returns the field with a name in JSON.
func fieldOf(d protoreflect.MessageDescriptor, key string) (protoreflect.FieldDescriptor, error) {
	if f := d.Fields().ByJSONName(key); f != nil {
		return f, nil
	}
	if f := d.Fields().ByTextName(key); f != nil {
		return nil, wrong(key, "is written %s", f.JSONName())
	}
	return nil, wrong(fmt.Sprintf("%.100s", key), "is no field of this request")
}

// one reads one value; fresh is an empty one.
func (r reader) one(field string, f protoreflect.FieldDescriptor, fresh protoreflect.Value) (none protoreflect.Value, err error) {
	if f.Message() != nil && !isDuration(f) && !isTime(f) {
		return fresh, r.message(field, fresh.Message())
	}
	t, err := r.token(field)
	if err != nil {
		return none, err
	}
	kind, text := "text", ""
	switch t := t.(type) {
	case string:
		text = t
	case json.Number:
		kind, text = "a number", t.String()
		if isDuration(f) {
			n, _ := t.Float64()
			if n > maxSeconds {
				return none, wrong(field, "must have a unit, like \"%.20ss\" or \"%.20[1]sms\": a number is in seconds, and at most %d", text, maxSeconds)
			}
			kind, text = "text", strconv.FormatFloat(n, 'f', -1, 64)+"s" // also of 3e1
		}
	case bool:
		kind, text = "true or false", strconv.FormatBool(t)
	default:
		kind = ""
	}
	if want := kindOf(f); kind != want {
		return none, wrong(field, "must be %s", want)
	}
	return parse(field, f, text)
}

// kindOf is the kind of a field's JSON.
func kindOf(f protoreflect.FieldDescriptor) string {
	switch {
	case f.Kind() == protoreflect.BoolKind:
		return "true or false"
	case f.Kind() == protoreflect.StringKind || f.Message() != nil || f.Enum() != nil || isID(f):
		return "text"
	}
	return "a number"
}

// maxSeconds bounds a duration without a unit: more is probably meant in milliseconds,
// and would keep a lock for hours.
const maxSeconds = 3600

// durationText is what a duration has to be. Go reads more: "+1h", ".5h", "0".
var durationText = regexp.MustCompile(`^([0-9]+(\.[0-9]+)?(ns|µs|ms|s|m|h))+$`)

// parse reads the text of a value that is no object.
func parse(field string, f protoreflect.FieldDescriptor, text string) (none protoreflect.Value, err error) {
	switch {
	case isDuration(f):
		d, err := time.ParseDuration(text)
		if err != nil || !durationText.MatchString(text) {
			return none, wrong(field, "must be a duration like 1m30s, and is %.40q", text)
		}
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), nil
	case isTime(f):
		at, err := time.Parse(time.RFC3339Nano, text)
		if err != nil {
			return none, wrong(field, "must be a time by RFC 3339, and is %.40q", text)
		}
		return protoreflect.ValueOfMessage(timestamppb.New(at).ProtoReflect()), nil
	case f.Enum() != nil:
		words := wordsOf(f.Enum())
		if i := slices.Index(words, text); i >= 0 {
			return protoreflect.ValueOfEnum(f.Enum().Values().Get(i + 1).Number()), nil
		}
		return none, wrong(field, "must be %s, and is %.40q", strings.Join(words, " or "), text)
	}
	integer := func(v protoreflect.Value, bits int, err error) (protoreflect.Value, error) {
		if err != nil {
			return none, wrong(field, "must be a whole number of at most %d bits, and is %.40q", bits, text)
		}
		return v, nil
	}
	bits := maxNumber
	if isID(f) {
		bits = 64
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text), nil
	case protoreflect.BoolKind:
		if text != "true" && text != "false" {
			return none, wrong(field, "must be true or false, and is %.40q", text)
		}
		return protoreflect.ValueOfBool(text == "true"), nil
	case protoreflect.Uint64Kind:
		n, err := strconv.ParseUint(text, 10, bits)
		return integer(protoreflect.ValueOfUint64(n), bits, err)
	case protoreflect.Uint32Kind:
		n, err := strconv.ParseUint(text, 10, 32)
		return integer(protoreflect.ValueOfUint32(uint32(n)), 32, err)
	case protoreflect.Int32Kind:
		n, err := strconv.ParseInt(text, 10, 32)
		return integer(protoreflect.ValueOfInt32(int32(n)), 31, err)
	}
	return none, wrong(field, "cannot be set")
}

// wordsOf are the words for an enum's values, without the first: not set.
func wordsOf(e protoreflect.EnumDescriptor) (list []string) {
	for i := 1; i < e.Values().Len(); i++ {
		list = append(list, word(e, e.Values().Get(i).Number()))
	}
	return list
}

// fromQuery reads the arguments of a GET into an empty message. Error:
// *FieldError.
func fromQuery(query string, m proto.Message) error {
	values, err := url.ParseQuery(query)
	if err != nil || !utf8.ValidString(query) {
		return wrong("request", "has a query that is not percent-encoded UTF-8")
	}
	to := m.ProtoReflect()
	for key, list := range values {
		f, err := fieldOf(to.Descriptor(), key)
		switch {
		case err != nil:
			return err
		case len(list) > 1:
			return wrong(string(f.Name()), "is there twice")
		case !utf8.ValidString(list[0]):
			return wrong(string(f.Name()), "must be valid UTF-8")
		}
		v, err := parse(string(f.Name()), f, list[0])
		if err != nil {
			return err
		}
		to.Set(f, v)
	}
	return nil
}
