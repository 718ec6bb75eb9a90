package history

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"go.etcd.io/bbolt"
)

// coder either encodes or decodes a value, so that one function defines the format for both. Each
// value ends with a checksum of its key and contents, because bbolt does not checksum data.
type coder struct {
	buf      []byte
	decoding bool
	recent   []string // the strings that later ones may refer to
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

func encode(key []byte, code func(*coder)) []byte {
	c := coder{buf: make([]byte, 0, 96), recent: make([]string, 0, 4)}
	code(&c)
	return binary.BigEndian.AppendUint32(c.buf, checksum(key, c.buf))
}

// decode is the reverse of encode. Errors: errDamaged.
func decode(key, value []byte, code func(*coder)) error {
	if err := verify(key, value); err != nil {
		return err
	}
	code(&coder{buf: value[:len(value)-crc32.Size], decoding: true, recent: make([]string, 0, 4)})
	return nil
}

func verify(key, value []byte) error {
	if n := len(value) - crc32.Size; n < 0 || checksum(key, value[:n]) != binary.BigEndian.Uint32(value[n:]) {
		return fmt.Errorf("%w: wrong checksum", errDamaged)
	}
	return nil
}

// scan calls fn for each key-value pair of a bucket, starting at from, until fn returns false or an
// error. It verifies each pair first, because a damaged key could otherwise end the scan early.
func scan(b *bbolt.Bucket, from []byte, fn func(key, value []byte) (more bool, err error)) error {
	c := b.Cursor()
	if err := verifySeek(c, from); err != nil {
		return err
	}
	for key, value := c.Seek(from); key != nil; key, value = c.Next() {
		if verify(key, value) != nil || bytes.Compare(key, from) < 0 {
			return fmt.Errorf("%w: wrong checksum or order", errDamaged)
		}
		if more, err := fn(key, value); !more || err != nil {
			return err
		}
	}
	return nil
}

// verifySeek verifies the pair before from, because a damaged page could make a seek skip entries.
func verifySeek(c *bbolt.Cursor, from []byte) error {
	c.Seek(from)
	if key, value := c.Prev(); key != nil && (verify(key, value) != nil || bytes.Compare(key, from) >= 0) {
		return fmt.Errorf("%w: wrong checksum or order", errDamaged)
	}
	return nil
}

// hasMore reports whether the fields that follow are present. Values that earlier releases wrote
// lack the last fields, and those releases ignore them.
func (c *coder) hasMore() bool { return !c.decoding || len(c.buf) > 0 }

type integer interface {
	~int | ~int64 | ~uint8 | ~uint16 | ~uint64
}

// number encodes or decodes an integer as an unsigned varint. Like the other coding functions, it
// does not write to v while encoding.
func number[T integer](c *coder, v *T) {
	if !c.decoding {
		c.buf = binary.AppendUvarint(c.buf, uint64(*v))
		return
	}
	n, size := binary.Uvarint(c.buf)
	*v, c.buf = T(n), c.buf[size:]
}

// delta encodes or decodes an integer as its difference from base.
func delta[T integer](c *coder, v *T, base T) {
	if !c.decoding {
		c.buf = binary.AppendVarint(c.buf, int64(*v-base))
		return
	}
	n, size := binary.Varint(c.buf)
	*v, c.buf = base+T(n), c.buf[size:]
}

// offset encodes or decodes a stamp that is either 0 or at least base.
func (c *coder) offset(v *int64, base int64) {
	var n int64
	if *v != 0 {
		n = *v - base + 1
	}
	if number(c, &n); c.decoding && n != 0 {
		*v = base + n - 1
	}
}

func (c *coder) flags(flags ...*bool) {
	var bits uint8
	for i, f := range flags {
		if *f {
			bits |= 1 << i
		}
	}
	if number(c, &bits); c.decoding {
		for i, f := range flags {
			*f = bits>>i&1 == 1
		}
	}
}

// maxRecent limits coder.recent, so that a back-reference fits in one byte.
const maxRecent = 64

// text encodes or decodes strings. A string in c.recent is stored as 2*index+1. Any other string is
// stored as 2*length, followed by its bytes.
func (c *coder) text(texts ...*string) {
	for _, s := range texts {
		n := 2 * len(*s)
		if i := slices.Index(c.recent, *s); i >= 0 {
			n = 2*i + 1
		}
		switch number(c, &n); {
		case n%2 == 1 && c.decoding:
			*s = c.recent[n/2]
		case n%2 == 1:
		case c.decoding:
			*s, c.buf = string(c.buf[:n/2]), c.buf[n/2:]
		default:
			c.buf = append(c.buf, *s...)
		}
		if n%2 == 0 && n > 0 && len(c.recent) < maxRecent {
			c.recent = append(c.recent, *s)
		}
	}
}

func list[T any](c *coder, items *[]T, code func(*T, *coder)) {
	n := len(*items)
	if number(c, &n); c.decoding && n > 0 {
		*items = make([]T, n)
	}
	for i := range *items {
		code(&(*items)[i], c)
	}
}

// optional encodes or decodes whether a pointer is set, and returns true if it is. When decoding,
// it allocates the value.
func optional[T any](c *coder, p **T) bool {
	set := *p != nil
	if c.flags(&set); c.decoding && set {
		*p = new(T)
	}
	return set
}
