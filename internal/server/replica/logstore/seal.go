package logstore

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// Every entry is sealed before it is stored, because raft-wal has only one checksum per write
// and does not verify it on reads.
//
//	magic (4) | CRC-32C of what follows (4) | length of what follows (4) |
//	index | term | position in its write | type | data
var entryMagic = [4]byte{0xd1, 0x57, 0x10, 0xc1}

const sealHeader = 12

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrChecksum is wrapped by the error for a file whose checksum does not match.
var ErrChecksum = errors.New("its checksum does not match")

// seal returns a copy of an entry whose data can be verified, and located in a damaged file.
// place is the number of entries before it in the same write.
func seal(l *raft.Log, place uint64) *raft.Log {
	b := make([]byte, sealHeader, sealHeader+4*binary.MaxVarintLen64+len(l.Data))
	copy(b, entryMagic[:])
	b = binary.AppendUvarint(b, l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = binary.AppendUvarint(b, place)
	b = append(b, byte(l.Type))
	b = append(b, l.Data...)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(b)-sealHeader))
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	sealed := *l
	sealed.Data = b
	return &sealed
}

// unseal reverses seal for data that starts with a sealed entry. The result shares memory with
// b.
func unseal(b []byte) (l raft.Log, place uint64, err error) {
	if len(b) < sealHeader || !bytes.Equal(b[:4], entryMagic[:]) {
		return l, 0, ErrChecksum
	}
	size := uint64(binary.LittleEndian.Uint32(b[8:]))
	if size > uint64(len(b)-sealHeader) {
		return l, 0, ErrChecksum
	}
	b = b[:sealHeader+size]
	if binary.LittleEndian.Uint32(b[4:]) != crc32.Checksum(b[8:], castagnoli) {
		return l, 0, ErrChecksum
	}
	b = b[sealHeader:]
	for _, v := range []*uint64{&l.Index, &l.Term, &place} {
		n := 0
		if *v, n = binary.Uvarint(b); n <= 0 {
			return l, 0, ErrChecksum
		}
		b = b[n:]
	}
	if len(b) == 0 {
		return l, 0, ErrChecksum
	}
	l.Type, l.Data = raft.LogType(b[0]), b[1:]
	return l, place, nil
}

// checkTail distinguishes a torn write from corruption. raft-wal treats the first entry with a
// bad checksum as the torn end of the last write. Writes are sequential, and each is synced
// before the next begins. A valid entry from a later write therefore proves that the bad entry
// was once valid and synced.
func checkTail(file string, last uint64) error {
	segment, err := os.Open(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer segment.Close()
	candidates := bufio.NewScanner(segment)
	candidates.Buffer(make([]byte, 64<<10), math.MaxInt)
	candidates.Split(splitAtMagic)
	for candidates.Scan() {
		l, place, err := unseal(candidates.Bytes())
		if err == nil && l.Index > last+1+place {
			return &datadir.CorruptError{File: file, Err: fmt.Errorf("entry %d is unreadable, but the later entry %d is intact", last+1, l.Index)}
		}
	}
	if err := candidates.Err(); err != nil {
		return err
	}
	return dropCache(file) // syncing an append to pages that were read ahead takes more CPU time
}

// splitAtMagic is a bufio.SplitFunc with one token for each occurrence of entryMagic. The token
// starts there, and includes the length that its header claims unless the file ends earlier.
// Tokens overlap, because a damaged length must not hide the entries after it.
func splitAtMagic(data []byte, atEOF bool) (advance int, token []byte, err error) {
	start := bytes.Index(data, entryMagic[:])
	if start < 0 {
		return max(0, len(data)-len(entryMagic)+1), nil, nil // the rest may be the start of a magic
	}
	entry := data[start:]
	complete := len(entry) >= sealHeader && uint64(len(entry)-sealHeader) >= uint64(binary.LittleEndian.Uint32(entry[8:]))
	if !complete && !atEOF {
		return start, nil, nil
	}
	return start + len(entryMagic), entry, nil
}
