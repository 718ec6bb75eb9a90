package transport

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distlock/distlock/lease"
)

// A request's text is bounded before anybody asks who calls and what they may do: a
// refusal names what it is about, in the answer and in the audit.

// textLimits has the limits of text fields in bytes, by the name of the field. All
// other fields have that of a lock's name.
var textLimits = map[protoreflect.Name]int{
	"owner": lease.MaxText, "actor": lease.MaxText, "by": lease.MaxText,
	"reason": lease.MaxReason, "metadata": lease.MaxMetadata,
	"principal":  maxPrincipal,
	"page_token": 1 << 10, // a lock's name in base64, and more
}

// maxPrincipal is the length of the longest principal: "cert:" and a SPIFFE ID.
const maxPrincipal = 5 + 2048

// checkText returns a *lease.InvalidError if a text of a request exceeds its limit.
func checkText(req any) error {
	msg, ok := req.(proto.Message)
	if !ok || proto.Size(msg) <= lease.MaxText { // the lowest limit
		return nil
	}
	m := msg.ProtoReflect()
	for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		limit, ok := textLimits[f.Name()]
		if !ok {
			limit = lease.MaxName
		}
		field, longest, inAll := string(f.Name()), 0, ""
		switch {
		case f.IsMap():
			inAll = " in all"
			m.Get(f).Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				longest += len(key.String()) + len(value.String())
				return true
			})
		case f.Kind() != protoreflect.StringKind:
		case f.IsList():
			field = "name" // of a lock: there are no other lists of text
			for i, list := 0, m.Get(f).List(); i < list.Len(); i++ {
				longest = max(longest, len(list.Get(i).String()))
			}
		default:
			longest = len(m.Get(f).String())
		}
		if longest > limit {
			return &lease.InvalidError{Field: field, Msg: fmt.Sprintf("must be at most %d bytes%s, and is %d", limit, inAll, longest)}
		}
	}
	return nil
}

// hasLong reports whether an encoded MultiplexRequest has an operation whose text may
// exceed a limit. Most have none, and need no checkText for each.
func hasLong(data []byte) bool {
	for len(data) > 0 {
		number, kind, tag := protowire.ConsumeTag(data)
		if tag < 0 {
			return false // the decoder refuses it
		}
		n := protowire.ConsumeFieldValue(number, kind, data[tag:])
		if n < 0 || n > lease.MaxText {
			return true
		}
		data = data[tag+n:]
	}
	return false
}

// checkNames refuses to make a lock with a control character in its name: a list of such
// names cannot be told apart from one of others. Locks of older versions may have them, so
// a request that waits or holds already is repeated as it is, and all other operations
// take any name.
func (c *caller) checkNames(op lease.Operation) error {
	switch op := op.(type) {
	case *lease.AcquireRequest:
		for _, name := range op.Names {
			if err := checkName(name); err != nil {
				return c.unlessRepeated(op, err)
			}
		}
	case *lease.DeclareRequest:
		return checkName(op.Name)
	}
	return nil
}

func checkName(name string) error {
	i := strings.IndexFunc(name, unicode.IsControl)
	if i < 0 {
		return nil
	}
	c, _ := utf8.DecodeRuneInString(name[i:])
	return &lease.InvalidError{Field: "name", Msg: fmt.Sprintf("must have no control characters: leave out %U, at byte %d", c, i)}
}
