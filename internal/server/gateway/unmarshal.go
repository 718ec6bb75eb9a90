package gateway

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/duration"
)

// FieldError reports an invalid request field, by its API name, and what is wrong with it.
type FieldError struct{ Field, Msg string }

// Error implements error.
func (e *FieldError) Error() string { return e.Field + ": " + e.Msg }

func fieldErrorf(field, format string, args ...any) error {
	return &FieldError{field, fmt.Sprintf(format, args...)}
}

// Unmarshal decodes a request's JSON into an empty message, and rejects anything that the rules
// do not allow. It returns a *FieldError, or ctx's error once ctx is done.
func Unmarshal(ctx context.Context, data []byte, m proto.Message) error {
	data = bytes.TrimPrefix(data, []byte("\ufeff")) // a byte-order mark, which PowerShell sends
	if !utf8.Valid(data) {
		return fieldErrorf("request", "must be valid UTF-8")
	}
	r := reader{jsontext.NewDecoder(bytes.NewBuffer(data), allowDuplicates), ctx, data}
	if err := r.message("request", m.ProtoReflect()); err != nil {
		return err
	}
	if _, err := r.ReadToken(); !errors.Is(err, io.EOF) {
		return fieldErrorf("request", "must be one JSON object, but has trailing data")
	}
	return nil
}

// allowDuplicates leaves duplicate keys to the reader, which can name their field.
var allowDuplicates = jsontext.AllowDuplicateNames(true)

type reader struct {
	*jsontext.Decoder
	ctx context.Context
	all []byte // the entire input
}

// token reads the next token, which is valid until the next read or peek.
func (r reader) token(field string) (jsontext.Token, error) {
	if err := r.ctx.Err(); err != nil {
		return jsontext.Token{}, err
	}
	t, err := r.ReadToken()
	if err != nil {
		return t, r.syntaxError(field)
	}
	return t, nil
}

// syntaxError explains why the decoder has rejected a token. The input is valid UTF-8, so only an escape can be invalid Unicode.
func (r reader) syntaxError(field string) error {
	if jsontext.Value(r.all).IsValid(allowDuplicates, jsontext.AllowInvalidUTF8(true)) {
		return fieldErrorf(field, "must not contain an unpaired surrogate")
	}
	where := ""
	if field != "request" {
		where = ", in " + field
	}
	return fieldErrorf("request", "invalid JSON at byte %d%s", r.InputOffset(), where)
}

// more reports whether the current list or object continues. After a syntax error it does not, and the next token reports that.
func (r reader) more() bool {
	next := r.PeekKind()
	return next != jsontext.KindEndArray && next != jsontext.KindEndObject && next != jsontext.KindInvalid
}

// maxItems is above the API's limit for any list. It keeps short entries from taking many times their size in memory.
const maxItems = 1 << 14

// items reads the elements of a list or object, including its delimiters. It accepts [] as an
// empty object, because PHP writes one that way.
func (r reader) items(field string, begin jsontext.Kind, what string, item func() error) error {
	t, err := r.token(field)
	if err != nil {
		return err
	}
	kind := t.Kind()
	isEmptyList := kind == jsontext.KindBeginArray && !r.more()
	if kind != begin && !isEmptyList {
		return fieldErrorf(field, "must be %s", what)
	}
	for n := 0; r.more(); n++ {
		if n == maxItems {
			return fieldErrorf(field, "has too many entries; split the request")
		}
		if err := item(); err != nil {
			return err
		}
	}
	_, err = r.token(field)
	return err
}

// object reads an object's members.
func (r reader) object(field string, member func(key string) error) error {
	return r.items(field, jsontext.KindBeginObject, "an object", func() error {
		t, err := r.token(field)
		if err != nil {
			return err
		}
		return member(t.String())
	})
}

func duplicateKey(field, key string) error { return fieldErrorf(field, "duplicate key %.100q", key) }

func (r reader) message(name string, m protoreflect.Message) error {
	l := layoutOf(m.Descriptor())
	seen := make([]bool, len(l.fields))
	return r.object(name, func(key string) error {
		f, err := l.field(key)
		if err != nil {
			return err
		}
		if seen[f.descriptor.Index()] {
			return duplicateKey(name, key)
		}
		seen[f.descriptor.Index()] = true
		return r.member(m, f)
	})
}

// member reads the value of a field into its message. Null leaves the field unset.
func (r reader) member(m protoreflect.Message, f *field) error {
	if r.PeekKind() == jsontext.KindNull {
		_, err := r.token(f.name)
		return err
	}
	if choice := f.descriptor.ContainingOneof(); choice != nil && m.WhichOneof(choice) != nil {
		return fieldErrorf(f.name, "cannot be combined with %s", m.WhichOneof(choice).JSONName())
	}
	switch {
	case f.isMap:
		return r.entries(f, m.Mutable(f.descriptor).Map())
	case f.isList:
		list := m.Mutable(f.descriptor).List()
		return r.items(f.name, jsontext.KindBeginArray, "a list", func() error {
			v, err := r.value(f, list.NewElement)
			if err == nil {
				list.Append(v)
			}
			return err
		})
	}
	v, err := r.value(f, func() protoreflect.Value { return m.NewField(f.descriptor) })
	if err == nil {
		m.Set(f.descriptor, v)
	}
	return err
}

func (r reader) entries(f *field, to protoreflect.Map) error {
	return r.object(f.name, func(key string) error {
		mapKey := protoreflect.ValueOfString(key).MapKey()
		if to.Has(mapKey) {
			return duplicateKey(f.name, key)
		}
		v, err := r.value(f, to.NewValue)
		if err == nil {
			to.Set(mapKey, v)
		}
		return err
	})
}

// value reads a single value. newMessage returns an empty one, if the field holds messages.
func (r reader) value(f *field, newMessage func() protoreflect.Value) (none protoreflect.Value, err error) {
	if f.form == formMessage {
		v := newMessage()
		return v, r.message(f.name, v.Message())
	}
	t, err := r.token(f.name)
	if err != nil {
		return none, err
	}
	if f.form == formDuration && t.Kind() == jsontext.KindNumber {
		return parseSeconds(f, t.String())
	}
	if want, ok := f.form.accepts(t.Kind()); !ok {
		return none, fieldErrorf(f.name, "must be %s", want)
	}
	return parse(f, t.String())
}

// accepts reports whether a token has the form's JSON type, and returns that type as worded in error messages.
func (f form) accepts(kind jsontext.Kind) (want string, ok bool) {
	switch f {
	case formBool:
		return "true or false", kind == jsontext.KindTrue || kind == jsontext.KindFalse
	case formPlain, formUnsigned:
		return "a number", kind == jsontext.KindNumber
	case formDuration:
		return `a duration such as "30s"`, kind == jsontext.KindString
	}
	return "a string", kind == jsontext.KindString
}

// maxSeconds limits a duration without a unit. A larger number was probably meant as
// milliseconds, and would hold a lock for hours.
const maxSeconds = 3600

// parseSeconds parses a duration that is given as a JSON number.
func parseSeconds(f *field, number string) (none protoreflect.Value, err error) {
	seconds, _ := strconv.ParseFloat(number, 64) // infinite if it is out of range
	if seconds > maxSeconds {
		return none, fieldErrorf(f.name, "must have a unit, like \"%.20ss\" or \"%.20[1]sms\": a bare number means seconds and must be at most %d",
			number, maxSeconds)
	}
	return parse(f, strconv.FormatFloat(seconds, 'f', -1, 64)+"s") // also normalizes 3e1
}

// parse parses the text of a scalar value.
func parse(f *field, text string) (none protoreflect.Value, err error) {
	switch f.form {
	case formString:
		return protoreflect.ValueOfString(text), nil
	case formDuration:
		d, err := duration.Parse(text)
		if err != nil || !duration.IsDocumented(text) {
			return none, fieldErrorf(f.name, "must be a duration like 1m30s, got %.40q", text)
		}
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), nil
	case formTime:
		at, err := time.Parse(time.RFC3339Nano, text)
		if err != nil {
			return none, fieldErrorf(f.name, "must be an RFC 3339 time, got %.40q", text)
		}
		return protoreflect.ValueOfMessage(timestamppb.New(at).ProtoReflect()), nil
	case formEnum:
		return parseEnum(f, text)
	case formBool:
		switch strings.ToLower(text) { // in a query, PHP writes 1, and Python and C# write True
		case "true", "1":
			return protoreflect.ValueOfBool(true), nil
		case "false", "0":
			return protoreflect.ValueOfBool(false), nil
		}
		return none, fieldErrorf(f.name, "must be true or false, got %.40q", text)
	}
	return parseInteger(f, text)
}

func parseEnum(f *field, text string) (none protoreflect.Value, err error) {
	enum := f.value.Enum()
	if value := enum.Values().ByName(protoreflect.Name(text)); value != nil { // protobuf's spelling
		return protoreflect.ValueOfEnum(value.Number()), nil
	}
	words := enumNames(enum)
	if i := slices.Index(words, text); i >= 0 {
		return protoreflect.ValueOfEnum(enum.Values().Get(i + 1).Number()), nil
	}
	return none, fieldErrorf(f.name, "must be %s, got %.40q", strings.Join(words, " or "), text)
}

// maxIntBits is the size of the largest integer that all JSON implementations preserve. A larger
// one may already have been rounded.
const maxIntBits = 53

func parseInteger(f *field, text string) (none protoreflect.Value, err error) {
	integer := func(v protoreflect.Value, bits int, err error) (protoreflect.Value, error) {
		if err != nil {
			return none, fieldErrorf(f.name, "must be a whole number of at most %d bits, got %.40q", bits, text)
		}
		return v, nil
	}
	switch f.value.Kind() {
	case protoreflect.Uint64Kind:
		bits := maxIntBits
		if f.form == formID {
			bits = 64
		}
		n, err := strconv.ParseUint(text, 10, bits)
		return integer(protoreflect.ValueOfUint64(n), bits, err)
	case protoreflect.Uint32Kind:
		n, err := strconv.ParseUint(text, 10, 32)
		return integer(protoreflect.ValueOfUint32(uint32(n)), 32, err)
	case protoreflect.Int32Kind:
		n, err := strconv.ParseInt(text, 10, 32)
		return integer(protoreflect.ValueOfInt32(int32(n)), 31, err)
	}
	return none, fieldErrorf(f.name, "cannot be set")
}

// fromQuery decodes a GET's query string into an empty message. Errors are of type *FieldError.
func fromQuery(query string, m proto.Message) error {
	values, err := url.ParseQuery(query)
	if err != nil || !utf8.ValidString(query) {
		return fieldErrorf("request", "the query string must be percent-encoded UTF-8")
	}
	to := m.ProtoReflect()
	for key, list := range values {
		f, err := layoutOf(to.Descriptor()).field(key)
		switch {
		case err != nil:
			return err
		case len(list) > 1:
			return fieldErrorf(f.name, "must not be repeated")
		case !utf8.ValidString(list[0]):
			return fieldErrorf(f.name, "must be valid UTF-8")
		}
		v, err := parse(f, list[0])
		if err != nil {
			return err
		}
		to.Set(f.descriptor, v)
	}
	return nil
}
