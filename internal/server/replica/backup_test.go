package replica

import (
	"bytes"
	"crypto/sha256"
	"runtime"
	"testing"
)

// TestCheckBackupOnlyHashes uses a body that is not a snapshot, so any attempt to rebuild the state fails.
func TestCheckBackupOnlyHashes(t *testing.T) {
	text := append([]byte(backupMagic+`{"locks":7}`+"\n"), make([]byte, 32<<20)...)
	sum := sha256.Sum256(text)
	text = append(text, sum[:]...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	info, err := CheckBackup(bytes.NewReader(text))
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || info.Locks != 7 || allocated > 16<<20 {
		t.Errorf("CheckBackup = %+v, %v after allocating %d bytes; want 7 locks, and much less memory than the backup's size", info, err, allocated)
	}
}
