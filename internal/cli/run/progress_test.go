//go:build linux || darwin

package run

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFollowProgress(t *testing.T) {
	path := filepath.Join(t.TempDir(), "job.log")
	write := func(text string) error { return os.WriteFile(path, []byte(text), 0o600) }
	if err := write("yesterday"); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		reports := make(chan string, 10)
		go followProgress(t.Context(), path, func(text string) { reports <- text })
		for _, step := range []struct {
			name   string
			change func() error
			want   []string
		}{
			{"an old file", func() error { return nil }, nil},
			{"a write", func() error { return write("secret") }, []string{"job.log has 6 bytes"}},
			{"a touch", func() error { return os.Chtimes(path, time.Time{}, time.Now()) }, []string{"job.log has 6 bytes"}},
			{"a removal", func() error { return os.Remove(path) }, nil},
			{"a new file", func() error { return write("") }, []string{"job.log has 0 bytes"}},
		} {
			synctest.Wait()
			if err := step.change(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			var got []string
			for len(reports) > 0 {
				got = append(got, <-reports)
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("after %s, the reports are %q, want %q", step.name, got, step.want)
			}
		}
	})
}
