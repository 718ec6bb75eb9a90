package gateway

import (
	"fmt"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// layout caches what Marshal and Unmarshal need to know about a message type, because descriptors are slow to query.
type layout struct {
	descriptor protoreflect.MessageDescriptor
	fields     []*field
	byJSONName map[string]*field
}

// field describes a field. For a list or a map, form applies to the values.
type field struct {
	descriptor    protoreflect.FieldDescriptor
	value         protoreflect.FieldDescriptor // differs from descriptor only for a map
	name          string                       // as in the API, and in errors
	key           string                       // quoted, with its colon
	form          form
	isList, isMap bool
	enumNames     map[protoreflect.EnumNumber]string
}

// form is how JSON spells a value. Those from formMessage on are messages.
type form int

const (
	formPlain form = iota
	formBool
	formUnsigned
	formID
	formString
	formEnum
	formMessage
	formDuration
	formTime
)

var layouts sync.Map // protoreflect.MessageDescriptor to *layout

func layoutOf(d protoreflect.MessageDescriptor) *layout {
	if cached, ok := layouts.Load(d); ok {
		return cached.(*layout)
	}
	l := &layout{descriptor: d, byJSONName: make(map[string]*field)}
	for i := range d.Fields().Len() {
		f := newField(d.Fields().Get(i))
		l.fields = append(l.fields, f)
		l.byJSONName[f.descriptor.JSONName()] = f
	}
	layouts.Store(d, l)
	return l
}

// field returns the field with the given JSON name, or a *FieldError.
func (l *layout) field(key string) (*field, error) {
	if f := l.byJSONName[key]; f != nil {
		return f, nil
	}
	if f := l.descriptor.Fields().ByTextName(key); f != nil {
		return nil, fieldErrorf(key, "must be spelled %s", f.JSONName())
	}
	return nil, fieldErrorf(fmt.Sprintf("%.100s", key), "unknown field%s", fieldAdvice(l.descriptor, key))
}

func newField(d protoreflect.FieldDescriptor) *field {
	f := &field{descriptor: d, name: string(d.Name()), key: `"` + d.JSONName() + `":`, isList: d.IsList(), isMap: d.IsMap()}
	if f.isMap {
		d = d.MapValue()
	}
	f.value = d
	switch kind := d.Kind(); {
	case isID(d):
		f.form = formID
	case isDuration(d):
		f.form = formDuration
	case isTime(d):
		f.form = formTime
	case d.Message() != nil:
		f.form = formMessage
	case kind == protoreflect.BoolKind:
		f.form = formBool
	case kind == protoreflect.StringKind:
		f.form = formString
	case kind == protoreflect.Uint64Kind, kind == protoreflect.Uint32Kind:
		f.form = formUnsigned
	case d.Enum() != nil:
		f.form, f.enumNames = formEnum, make(map[protoreflect.EnumNumber]string)
		for i := range d.Enum().Values().Len() {
			number := d.Enum().Values().Get(i).Number()
			f.enumNames[number] = enumName(d.Enum(), number)
		}
	}
	return f
}

func (f *field) enumName(n protoreflect.EnumNumber) string {
	if name, ok := f.enumNames[n]; ok {
		return name
	}
	return enumName(f.value.Enum(), n)
}
