package transport

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distlock/distlock/lease"
)

// String lengths are checked before authentication and authorization, because a denial quotes
// parts of the request in both the response and the audit log.

// textLimits gives the byte limits of string fields by field name. All other fields have the
// same limit as lock names.
var textLimits = map[protoreflect.Name]int{
	"owner": lease.MaxText, "actor": lease.MaxText, "by": lease.MaxText, "slot": lease.MaxText,
	"reason": lease.MaxReason, "metadata": lease.MaxMetadata,
	"principal":  maxPrincipal,
	"page_token": 1 << 10, // a base64 lock name, with headroom
}

// maxPrincipal is the length of the longest principal: "cert:" and a SPIFFE ID.
const maxPrincipal = 5 + 2048

// checkText returns a *lease.InvalidError if a string in req exceeds its limit.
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
		field, longest, inTotal := string(f.Name()), 0, ""
		switch {
		case f.IsMap():
			inTotal = " in total"
			m.Get(f).Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				longest += len(key.String()) + len(value.String())
				return true
			})
		case f.Kind() != protoreflect.StringKind:
		case f.IsList():
			field = strings.TrimSuffix(field, "s") // the limit is that of each name or slot
			for i, list := 0, m.Get(f).List(); i < list.Len(); i++ {
				longest = max(longest, len(list.Get(i).String()))
			}
		default:
			longest = len(m.Get(f).String())
		}
		if longest > limit {
			return &lease.InvalidError{Field: field, Msg: fmt.Sprintf("must be at most %d bytes%s, got %d", limit, inTotal, longest)}
		}
	}
	return nil
}

// checkNames rejects the creation of a lock whose name contains a control character, because
// such names make listings ambiguous. Locks created by older versions may have them, and work as
// long as they exist. All other operations accept any name.
func (c *caller) checkNames(op lease.Operation) error {
	switch op := op.(type) {
	case *lease.AcquireRequest:
		for _, name := range op.Names {
			if err := c.checkName(name); err != nil {
				return err
			}
		}
	case *lease.DeclareRequest:
		return c.checkName(op.Name)
	case *lease.CloseRequest:
		return c.checkName(op.Name)
	}
	return nil
}

func (c *caller) checkName(name string) error {
	i := strings.IndexFunc(name, unicode.IsControl)
	if i < 0 {
		return nil
	}
	if s := c.gate.m.Status(); !s.Leader { // a follower may not know the lock yet
		return &lease.NotLeaderError{Hint: s.Hint}
	}
	k, _, err := c.gate.m.StaleLock(name)
	exists := k.Declared || k.HolderCount > 0 || k.WaiterCount > 0 || len(k.Delays) > 0 || len(k.Closures) > 0
	if err != nil || exists {
		return err
	}
	control, _ := utf8.DecodeRuneInString(name[i:])
	return &lease.InvalidError{Field: "name", Msg: fmt.Sprintf("must not contain control characters: remove %U at byte %d", control, i)}
}
