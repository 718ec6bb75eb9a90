package history

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
)

// The index bucket lists the open entries in the order of query results, so that a page of a long
// queue does not have to read the whole queue. A key is the entry's position, followed by the
// numbers of its openKey. A value is only a checksum.
const (
	indexNumbers  = 5
	openKeySuffix = 3 * 8 // the bytes of an openKey's numbers

	// indexChunk limits the entries that one transaction adds while the index is rebuilt.
	indexChunk = 4096
)

func indexKey(e *Entry, id acquisitionID) []byte {
	return appendKey(nil, e.Name, uint64(e.Start), e.order, uint64(e.Token), uint64(id.lease), uint64(id.request))
}

// splitIndexKey returns the position, start and openKey of an indexed entry.
func splitIndexKey(key []byte) (position []byte, start int64, open []byte) {
	name := key[:len(key)-8*indexNumbers]
	position = key[:len(key)-openKeySuffix]
	return position, int64(binary.BigEndian.Uint64(key[len(name):])), slices.Concat(name, key[len(position):])
}

func (t *txn) putIndex(e *Entry, id acquisitionID) error {
	key := indexKey(e, id)
	return t.index.Put(key, encode(key, func(*coder) {}))
}

// rebuildIndex indexes a file that was last written by a release without an index. If it is
// interrupted, it can be repeated.
func (f *file) rebuildIndex(ctx context.Context) error {
	err := f.commit(0, func(t *txn) (err error) {
		t.index, err = t.recreate(indexBucket)
		return err
	})
	for from := []byte{}; err == nil && !f.meta.Indexed; {
		var next []byte
		err = f.update(func(t *txn) (err error) {
			next, err = t.indexFrom(from)
			t.Indexed = next == nil
			return err
		})
		from, err = next, errors.Join(err, ctx.Err())
	}
	return err
}

// indexFrom indexes a chunk of open entries, starting at the key from. It returns the key to
// continue at, or nil when it is done.
func (t *txn) indexFrom(from []byte) (next []byte, err error) {
	c := t.open.Cursor()
	key, value := c.Seek(from)
	for n, bytes := 0, 0; key != nil && n < indexChunk && bytes < t.file.txnBytes(); key, value = c.Next() {
		n, bytes = n+1, bytes+len(key)+entryBytes
		e, id, err := decodeOpen(key, value)
		if err == nil {
			err = t.putIndex(e, id)
		}
		if err != nil {
			return nil, err
		}
	}
	return slices.Clone(key), nil
}
