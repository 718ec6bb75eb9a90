package virtualdisk_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
)

func TestPowerCutLosesUnsyncedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, dir, image := virtualdisk.New(time.Second), t.TempDir(), t.TempDir()
		write := func(text string) {
			if err := disk.WrapVote(func() error { return os.WriteFile(filepath.Join(dir, "vote"), []byte(text), 0o600) }); err != nil {
				t.Error(err)
			}
		}
		write("synced")
		go write("unsynced")
		if err := disk.CutPower(dir, image); err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(filepath.Join(image, "vote")); string(text) != "synced" {
			t.Errorf("the image has %q (error %v), want the synced write", text, err)
		}
	})
}
