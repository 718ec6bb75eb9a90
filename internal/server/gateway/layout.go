package gateway

import (
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// layout caches what Marshal needs to know about a message type, because descriptors are slow to query.
type layout struct{ fields []*field }

// field describes a field. For a list or a map, form applies to the values.
type field struct {
	descriptor    protoreflect.FieldDescriptor
	key           string // quoted, with its colon
	form          form
	isList, isMap bool
	enumNames     map[protoreflect.EnumNumber]string
}

// form is how JSON spells a value. Those from formMessage on are messages.
type form int

const (
	formPlain form = iota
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
	l := new(layout)
	for i := range d.Fields().Len() {
		l.fields = append(l.fields, newField(d.Fields().Get(i)))
	}
	layouts.Store(d, l)
	return l
}

func newField(d protoreflect.FieldDescriptor) *field {
	f := &field{descriptor: d, key: `"` + d.JSONName() + `":`, isList: d.IsList(), isMap: d.IsMap()}
	if f.isMap {
		d = d.MapValue()
	}
	switch kind := d.Kind(); {
	case isID(d):
		f.form = formID
	case isDuration(d):
		f.form = formDuration
	case isTime(d):
		f.form = formTime
	case d.Message() != nil:
		f.form = formMessage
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
	return enumName(f.descriptor.Enum(), n)
}
