package filefence

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/flock"
)

// asUser runs do with id as its file system user and group ID. Without root privileges, it runs do
// as the current user.
func asUser(t *testing.T, id int, do func()) { asMember(t, id, id, do) }

// asMember is like asUser with a separate group ID.
func asMember(t *testing.T, id, group int, do func()) {
	t.Helper()
	if os.Geteuid() != 0 {
		do()
		return
	}
	done := make(chan struct{})
	go func() { // the locked thread exits with this goroutine
		defer close(done)
		runtime.LockOSThread()
		syscall.RawSyscall(syscall.SYS_SETFSGID, uintptr(group), 0, 0)
		syscall.RawSyscall(syscall.SYS_SETFSUID, uintptr(id), 0, 0)
		do()
	}()
	<-done
}

// dirOwnedBy returns a temporary directory owned by the given user.
func dirOwnedBy(t *testing.T, id int) string {
	dir, err := os.MkdirTemp("", "filefence")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { removeAll(dir) })
	if os.Geteuid() == 0 {
		if err := os.Chown(dir, id, id); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestReadOnlyDirectories checks that read-only versions are replaced, and cleaned up after a
// failure, like any others.
func TestReadOnlyDirectories(t *testing.T) {
	const user = 65534
	dir := dirOwnedBy(t, user)
	readOnly := func(text string) Content {
		return func(path string) error {
			return errors.Join(asDirectory(text)(path), os.Chmod(filepath.Join(path, "sub"), 0o500), os.Chmod(path, 0o500))
		}
	}
	asUser(t, user, func() {
		g := open(t, dir)
		full := errors.New("full")
		for range 2 {
			if err := g.Write(t.Context(), "r", pass(5), func(path string) error { return errors.Join(readOnly("x")(path), full) }); !errors.Is(err, full) {
				t.Error(err)
			}
		}
		// A process that dies leaves its version behind.
		dying := *g
		dying.failpoint = func(step string) error {
			if step == "token made" {
				return full
			}
			return nil
		}
		if err := dying.Write(t.Context(), "r", pass(6), readOnly("x")); !errors.Is(err, full) {
			t.Error(err)
		}
		for _, text := range []string{"a", "b"} {
			if err := g.Write(t.Context(), "r", pass(7), readOnly(text)); err != nil {
				t.Error(err)
			}
			info, err := os.Stat(g.Path("r"))
			if got := contents(t, g); got != text || err != nil || info.Mode().Perm() != 0o500 {
				t.Errorf("read %q; %v, %v", got, info.Mode(), err)
			}
		}
		left, err := filepath.Glob(filepath.Join(dir, ".fence", "*", "*"))
		if err != nil || len(left) != 0 {
			t.Errorf("left behind: %q, %v", left, err)
		}
	})
}

// TestDirectoryWithOtherUsersFiles has two users share a group. Each version has a subdirectory that
// only its creator can modify. The other user can still replace the version, the leftovers are
// harmless, and the creator's next write removes them.
func TestDirectoryWithOtherUsersFiles(t *testing.T) {
	const group, alice, bob = 65532, 65533, 65534
	dir := dirOwnedBy(t, group)
	if err := os.Chmod(dir, 0o775|fs.ModeSetgid); err != nil {
		t.Fatal(err)
	}
	site := func(text string) Content {
		return func(path string) error { return errors.Join(asDirectory(text)(path), os.Chmod(path, 0o775)) }
	}
	left := func() []string {
		all, err := filepath.Glob(filepath.Join(dir, ".fence", "making", "*"))
		if err != nil {
			t.Error(err)
		}
		return all
	}
	for i, who := range []int{alice, bob, bob, alice, alice} {
		asMember(t, who, group, func() {
			g, token := open(t, dir), fence.Token(i+1)
			if err := errors.Join(g.Write(t.Context(), "r", pass(token), site(token.String())), g.Raise(t.Context(), "r", pass(token))); err != nil {
				t.Errorf("write %d by %d: %v", token, who, err)
			}
		})
	}
	if b, err := os.ReadFile(filepath.Join(dir, "r", "sub", "text")); err != nil || string(b) != "5" {
		t.Errorf("read %q, %v", b, err)
	}
	asMember(t, bob, group, func() {
		if err := open(t, dir).Write(t.Context(), "r", pass(6), asFile("6")); err != nil {
			t.Error(err)
		}
	})
	asMember(t, alice, group, func() {
		if err := open(t, dir).Write(t.Context(), "r", pass(7), asFile("7")); err != nil {
			t.Error(err)
		}
	})
	if all := left(); len(all) != 0 {
		t.Errorf("left behind: %q", all)
	}
}

// TestUserWithoutPermission checks that both a write and Check explain which permissions are needed.
func TestUserWithoutPermission(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Log("not running as root: revoking the current user's permissions instead of switching users")
	}
	dir := dirOwnedBy(t, 65533)
	asUser(t, 65533, func() {
		if err := open(t, dir).Write(t.Context(), "r", pass(7), asFile("a")); err != nil {
			t.Error(err)
		}
	})
	if err := errors.Join(os.Chmod(dir, 0o555), os.Chmod(filepath.Join(dir, ".fence"), 0o555), os.Chmod(filepath.Join(dir, ".fence", "making"), 0o555),
		os.Chmod(filepath.Join(dir, ".fence", "r.lock"), 0o444)); err != nil {
		t.Fatal(err)
	}
	asUser(t, 65534, func() {
		g := open(t, dir)
		for what, err := range map[string]error{
			"Write": g.Write(t.Context(), "r", pass(8), asFile("b")),
			"Raise": g.Raise(t.Context(), "s", pass(8)),
		} {
			if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "the same user, or share a group") {
				t.Errorf("%s: %v", what, err)
			}
		}
		if err := g.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot write to "+dir+": ") {
			t.Errorf("Check: %v", err)
		}
		if err := g.Read(t.Context(), "r", func(string) error { return nil }); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("Read: %v", err)
		}
	})
	if got, err := os.ReadFile(filepath.Join(dir, "r")); err == nil && string(got) != "a" {
		t.Errorf("read %q", got)
	}
}

// TestSetgidDirectory checks that versions and the guard's own files get the directory's group, even if
// .fence was created before the directory became setgid.
func TestSetgidDirectory(t *testing.T) {
	group := 65532
	if os.Geteuid() != 0 { // only root can give a directory to any group
		group = os.Getegid()
	}
	for _, usedBefore := range []bool{false, true} {
		dir := dirOwnedBy(t, group)
		if usedBefore {
			open(t, dir)
		}
		if err := os.Chmod(dir, 0o770|fs.ModeSetgid); err != nil {
			t.Fatal(err)
		}
		g := open(t, dir)
		if err := errors.Join(g.Write(t.Context(), "file", pass(5), asFile("a")), g.Write(t.Context(), "tree", pass(5), asDirectory("a"))); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"file", "tree", "tree/sub", ".fence/file.lock", ".fence/file.token"} {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if got := flock.Group(info); got != group {
				t.Errorf("used before: %v: the group of %s is %d, want %d", usedBefore, name, got, group)
			}
		}
	}
}
