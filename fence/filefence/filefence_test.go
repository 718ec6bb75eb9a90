//go:build unix

package filefence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/fencetest"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/tune"
)

// dieEnv turns this test binary into a writer that kills itself at the named step.
const dieEnv = "FILEFENCE_TEST_DIE"

func TestMain(m *testing.M) {
	if step := os.Getenv(dieEnv); step != "" {
		fmt.Println(writeAndDie(os.Args[1], step))
		os.Exit(1)
	}
	tune.SkipSyncs()
	remoteFileSystem = func(string) string { return "" } // the temporary directory may be on FUSE or NFS
	goleak.VerifyTestMain(m)
}

func pass(token fence.Token) fence.Pass { return fence.Pass{Token: token, Floor: token} }

func open(t testing.TB, dir string) *Guard {
	t.Helper()
	g, err := New(dir)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// subject appends text to a file, or to a file inside a directory.
type subject struct {
	*Guard
	dir  string
	t    testing.TB
	as   func(text string) Content
	file string // relative to Path
}

func (s *subject) Another() (fencetest.Subject, error) {
	other := *s
	other.Guard = open(s.t, s.dir)
	return &other, nil
}

// guardFor returns g, unless its file system would merge the contract's resources "A" and "a". Then "A" gets
// another directory. TestNamesThatDifferInCase covers the merged names.
func (s *subject) guardFor(g *Guard, resource string) *Guard {
	if resource != "A" || !ignoresCase(g) {
		return g
	}
	dir := filepath.Join(s.dir, "capitals")
	os.Mkdir(dir, 0o700) // open reports a failure
	return open(s.t, dir)
}

func (s *subject) text(path string) (string, error) {
	b, err := os.ReadFile(filepath.Join(path, s.file))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(b), err
}

func (s *subject) add(ctx context.Context, g *Guard, resource string, p fence.Pass, text string, after error) error {
	return s.guardFor(g, resource).Update(ctx, resource, p, func(old, path string) error {
		before, err := s.text(old)
		if err != nil {
			return err
		}
		return errors.Join(s.as(before+text)(path), after)
	})
}

func (s *subject) Write(ctx context.Context, resource string, p fence.Pass, text string) error {
	return s.add(ctx, s.Guard, resource, p, text, nil)
}

func (s *subject) Fail(ctx context.Context, resource string, p fence.Pass, text string) error {
	return s.add(ctx, s.Guard, resource, p, text, errors.New("the disk is full"))
}

func (s *subject) Read(ctx context.Context, resource string) (text string, err error) {
	err = s.guardFor(s.Guard, resource).Read(ctx, resource, func(path string) (err error) {
		text, err = s.text(path)
		return err
	})
	return text, err
}

// Interrupt aborts a write after the new version is on disk but before it is committed.
func (s *subject) Interrupt(ctx context.Context, resource string, p fence.Pass, text string) error {
	g := *s.Guard
	g.failpoint = func(step string) error {
		if step == "token made" {
			return errors.New("killed")
		}
		return nil
	}
	return s.add(ctx, &g, resource, p, text, nil)
}

func asFile(text string) Content { return Bytes([]byte(text), 0o600) }

func asDirectory(text string) Content {
	return func(path string) error {
		return errors.Join(os.MkdirAll(filepath.Join(path, "sub"), 0o700), os.WriteFile(filepath.Join(path, "sub", "text"), []byte(text), 0o600))
	}
}

// contract runs the conformance suite. Only a long exploration runs the full number of races.
func contract(t *testing.T, as func(text string) Content, file string) {
	if !explore.Long() {
		fencetest.Races = 100
	}
	newSubject := func(t *testing.T) fencetest.Subject {
		dir := t.TempDir()
		return &subject{Guard: open(t, dir), dir: dir, t: t, as: as, file: file}
	}
	fencetest.Run(t, newSubject)
	fencetest.RunContextErrors(t, newSubject)
}

func TestFilesMeetTheContract(t *testing.T) { contract(t, asFile, "") }

func TestDirectoriesMeetTheContract(t *testing.T) { contract(t, asDirectory, "sub/text") }

// steps lists the points where a write can die, and whether it has taken effect by then.
var steps = []struct {
	name string
	done bool
}{{"writing", false}, {"made", false}, {"synced", false}, {"token made", false}, {"token moved", true}, {"committed", true}, {"aside", true}}

// contents returns the text in resource r, whether it is a file or a directory.
func contents(t *testing.T, g *Guard) string {
	t.Helper()
	var text string
	err := g.Read(t.Context(), "r", func(path string) error {
		if isDirectory(path) {
			path = filepath.Join(path, "sub", "text")
		}
		b, err := os.ReadFile(path)
		text = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// writeAndDie writes with token 9, and kills the process at the step.
func writeAndDie(dir, step string) error {
	g, err := New(dir)
	if err != nil {
		return err
	}
	die := func() { syscall.Kill(os.Getpid(), syscall.SIGKILL); select {} }
	g.failpoint = func(at string) error {
		if at == step {
			die()
		}
		return nil
	}
	return g.Write(context.Background(), "r", pass(9), func(path string) error {
		if step == "writing" {
			os.WriteFile(path, []byte("ha"), 0o600)
			die()
		}
		return asDirectory("new")(path)
	})
}

// TestKilledAtEveryStep kills a process at each step of a write that replaces a file with a
// directory. Either both the write and its floor take effect, or neither does.
func TestKilledAtEveryStep(t *testing.T) {
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			dir := t.TempDir()
			g := open(t, dir)
			if err := g.Write(t.Context(), "r", pass(5), asFile("old")); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(os.Args[0], dir)
			cmd.Env = append(os.Environ(), dieEnv+"="+step.name)
			out, err := cmd.Output()
			if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGKILL {
				t.Fatalf("the writer exited with %v: %s", err, out)
			}
			want, next := "old", fence.Token(5)
			if step.done {
				want, next = "new", 9
			}
			if got := contents(t, g); got != want {
				t.Errorf("read %q, want %q", got, want)
			}
			var stale *fence.StaleError
			if err := g.Write(t.Context(), "r", pass(next-1), asFile("stale")); !errors.As(err, &stale) || stale.Stored != next {
				t.Errorf("a write by %d: %v, want it rejected by floor %d", next-1, err, next)
			}
			if err := g.Write(t.Context(), "r", pass(next), asFile("more")); err != nil {
				t.Fatal(err)
			}
			if got := contents(t, g); got != "more" {
				t.Errorf("read %q after a write", got)
			}
			left, err := filepath.Glob(filepath.Join(dir, ".fence", "*"))
			left = slices.DeleteFunc(left, func(name string) bool { return strings.HasSuffix(name, ".token.new") }) // the next write reuses it
			drafts, err2 := filepath.Glob(filepath.Join(dir, ".fence", "making", "*"))
			if err := errors.Join(err, err2); err != nil || len(left) != 3 || len(drafts) != 0 { // lock, token, making
				t.Errorf("left behind: %q, %q, %v", left, drafts, err)
			}
		})
	}
}

// TestReaderSeesOldOrNew checks that an unguarded reader never sees a partial file.
func TestReaderSeesOldOrNew(t *testing.T) {
	g := open(t, t.TempDir())
	long := func(c string) string { return strings.Repeat(c, 1<<16) }
	if err := g.Write(t.Context(), "r", pass(1), asFile(long("0"))); err != nil {
		t.Fatal(err)
	}
	stop, done := make(chan struct{}), make(chan error)
	go func() {
		for {
			b, err := os.ReadFile(g.Path("r"))
			if err == nil && string(b) != long(string(b[:1])) {
				err = errors.New("half a file")
			}
			select {
			case <-stop:
				done <- err
				return
			default:
			}
			if err != nil {
				<-stop
				done <- err
				return
			}
		}
	}()
	for i := range 200 {
		err := g.Write(t.Context(), "r", pass(fence.Token(1+i/2)), Stream(0o600, func(w io.Writer) error {
			for range 1 << 6 {
				if _, err := io.WriteString(w, strings.Repeat(strconv.Itoa(i%10), 1<<10)); err != nil {
					return err
				}
			}
			return nil
		}))
		if err != nil {
			t.Error(err)
		}
	}
	close(stop)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestFailedContentStoresNoFloor(t *testing.T) {
	g := open(t, t.TempDir())
	full := errors.New("full")
	err := g.Write(t.Context(), "r", pass(5), func(path string) error {
		os.WriteFile(path, []byte("half"), 0o600)
		return full
	})
	if !errors.Is(err, full) {
		t.Errorf("Write = %v, want the content's error", err)
	}
	if err := g.Write(t.Context(), "r", pass(4), func(string) error { return nil }); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a write that creates nothing: %v", err)
	}
	// Neither write has stored its floor.
	if err := g.Write(t.Context(), "r", pass(3), asFile("a")); err != nil {
		t.Error(err)
	}
}

// TestDamagedTokenFileIsAnError checks that an unparsable token file is never treated as floor 0.
func TestDamagedTokenFileIsAnError(t *testing.T) {
	for _, text := range []string{"", "distlock-fence 1 floor 7", "distlock-fence 2 floor 7 version 1\n", "distlock-fence 1 floor 7 version 1\nx",
		"distlock-fence 1 floor 9007199254740992 version 1\n", "distlock-fence 1 floor -7 version 1\n"} {
		dir := t.TempDir()
		g := open(t, dir)
		if err := os.WriteFile(filepath.Join(dir, ".fence", "r.token"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := g.Write(t.Context(), "r", pass(9), asFile("a")); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("with token file %q: %v", text, err)
		}
	}
}

// TestWaitIsCancelable checks that a writer can stop waiting for a paused process.
func TestWaitIsCancelable(t *testing.T) {
	dir := t.TempDir()
	one, other := open(t, dir), open(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	err := one.Update(t.Context(), "r", pass(5), func(_, path string) error {
		cause := make(chan error)
		go func() { cause <- other.Write(ctx, "r", pass(6), asFile("b")) }()
		cancel()
		if err := <-cause; !errors.Is(err, context.Canceled) {
			return fmt.Errorf("the waiting write: %w", err)
		}
		// Other resources are not blocked.
		if err := other.Write(t.Context(), "s", pass(1), asFile("s")); err != nil {
			return err
		}
		return asFile("a")(path)
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := contents(t, one); got != "a" {
		t.Errorf("read %q", got)
	}
}

// TestRaiseDoesNotWaitForAnUpload checks that token 8 can raise the floor and write while token 7
// is still building its version, and that 7 is then rejected.
func TestRaiseDoesNotWaitForAnUpload(t *testing.T) {
	dir := t.TempDir()
	one, other := open(t, dir), open(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := one.Write(ctx, "r", pass(7), func(path string) error {
		if err := other.Raise(ctx, "r", pass(8)); err != nil {
			cancel()
			return err
		}
		if err := other.Write(ctx, "r", pass(8), asFile("8's")); err != nil {
			return err
		}
		return asFile("7's")(path)
	})
	if stale := new(fence.StaleError); !errors.As(err, &stale) || stale.Stored != 8 {
		t.Errorf("7's upload: %v", err)
	}
	if got := contents(t, one); got != "8's" {
		t.Errorf("read %q", got)
	}
	if left, err := filepath.Glob(filepath.Join(dir, ".fence", "making", "*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %q, %v", left, err)
	}
}

// TestCancelDuringWrite checks that a canceled write has no effect and returns the context's error and its cause.
func TestCancelDuringWrite(t *testing.T) {
	gone := errors.New("the caller gave up")
	for what, write := range map[string]func(context.Context, *Guard, Content) error{
		"Write": func(ctx context.Context, g *Guard, c Content) error { return g.Write(ctx, "r", pass(7), c) },
		"Update": func(ctx context.Context, g *Guard, c Content) error {
			return g.Update(ctx, "r", pass(7), func(_, path string) error { return c(path) })
		},
	} {
		g := open(t, t.TempDir())
		if err := g.Write(t.Context(), "r", pass(6), asFile("old")); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		err := write(ctx, g, func(path string) error {
			cancel(gone)
			return asFile("new")(path)
		})
		if got := contents(t, g); !errors.Is(err, gone) || !errors.Is(err, context.Canceled) || got != "old" {
			t.Errorf("%s: %v; read %q", what, err, got)
		}
		if err := g.Raise(t.Context(), "r", pass(6)); err != nil {
			t.Errorf("%s: the floor has risen: %v", what, err)
		}
	}
}

// TestWritesRace checks that when writers build their versions concurrently, the highest token wins.
func TestWritesRace(t *testing.T) {
	dir := t.TempDir()
	guards := []*Guard{open(t, dir), open(t, dir)}
	for round := range 200 {
		resource := strconv.Itoa(round)
		var group sync.WaitGroup
		for token := fence.Token(1); token <= 4; token++ {
			group.Go(func() {
				err := guards[token%2].Write(t.Context(), resource, pass(token), asFile(token.String()))
				if err != nil && (token == 4 || !errors.As(err, new(*fence.StaleError))) {
					t.Errorf("token %d: %v", token, err)
				}
			})
		}
		group.Wait()
		if b, err := os.ReadFile(guards[0].Path(resource)); err != nil || string(b) != "4" {
			t.Fatalf("round %d: %q, %v", round, b, err)
		}
	}
}

// TestLockFileRemoved removes the lock file while token 7 is writing, so that token 8 locks a new
// file and writes too. 7 must neither overwrite that write nor lower the floor.
func TestLockFileRemoved(t *testing.T) {
	for what, before := range map[string]fence.Token{"the floor rises": 6, "the floor stays": 7} {
		dir := t.TempDir()
		one, other := open(t, dir), open(t, dir)
		if err := one.Write(t.Context(), "r", pass(before), asFile("old")); err != nil {
			t.Fatal(err)
		}
		err := one.Update(t.Context(), "r", pass(7), func(_, path string) error {
			if err := os.Remove(filepath.Join(dir, ".fence", "r.lock")); err != nil {
				return err
			}
			if err := other.Write(t.Context(), "r", pass(8), asFile("8's")); err != nil {
				return err
			}
			return asFile("7's")(path)
		})
		if err == nil || !strings.Contains(err.Error(), "only the guard may") {
			t.Errorf("%s: 7's write: %v", what, err)
		}
		if got := contents(t, one); got != "8's" {
			t.Errorf("%s: read %q", what, got)
		}
		if err := one.Write(t.Context(), "r", pass(7), asFile("7's")); !errors.As(err, new(*fence.StaleError)) {
			t.Errorf("%s: 7 after 8: %v", what, err)
		}
	}
}

// TestHardLinkToCurrentVersion has one holder of a shared lock rewrite the current file as a hard
// link and die before its draft is removed, while another holder builds its own version. The draft
// must not be mistaken for an unfinished write and reinstalled later.
func TestHardLinkToCurrentVersion(t *testing.T) {
	g := open(t, t.TempDir())
	if err := g.Write(t.Context(), "r", pass(1), asFile("one")); err != nil {
		t.Fatal(err)
	}
	again := func(path string) error { return os.Link(g.Path("r"), path) }
	dying := *g
	killed := errors.New("killed")
	dying.failpoint = func(step string) error {
		if step == "committed" {
			return killed
		}
		return nil
	}
	err := g.Write(t.Context(), "r", fence.Pass{Token: 3, Floor: 2}, func(path string) error {
		if err := dying.Write(t.Context(), "r", pass(2), again); err != killed {
			t.Error(err)
		}
		return asFile("three's")(path)
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := contents(t, g); got != "three's" {
		t.Errorf("read %q", got)
	}
	for _, token := range []fence.Token{3, 4} {
		if err := g.Write(t.Context(), "r", fence.Pass{Token: token, Floor: token}, again); err != nil {
			t.Errorf("%d: %v", token, err)
		}
	}
	if got := contents(t, g); got != "three's" {
		t.Errorf("read %q after it was written again", got)
	}
}

// TestUnreplaceableVersion simulates a mount point and a directory from a container image, which
// cannot be replaced. The write must fail, never take effect later, and not block other writers.
func TestUnreplaceableVersion(t *testing.T) {
	for _, c := range []struct {
		what     string
		old, new func(string) Content
		fails    func(g *Guard, from, to string) bool
	}{
		{"a file that is a mount", asFile, asFile, func(g *Guard, _, to string) bool { return to == g.Path("r") }},
		{"a directory from an image", asDirectory, asDirectory, func(g *Guard, from, _ string) bool { return from == g.Path("r") }},
	} {
		t.Run(c.what, func(t *testing.T) {
			dir := t.TempDir()
			g := open(t, dir)
			if err := g.Write(t.Context(), "r", pass(5), c.old("old")); err != nil {
				t.Fatal(err)
			}
			stuck := *g
			stuck.rename = func(from, to string) error {
				if _, err := os.Lstat(from); err == nil && c.fails(g, from, to) {
					return &os.LinkError{Op: "rename", Old: from, New: to, Err: syscall.EBUSY}
				}
				return os.Rename(from, to)
			}
			for _, token := range []fence.Token{5, 7} {
				if err := stuck.Write(t.Context(), "r", pass(token), c.new("new")); !errors.Is(err, syscall.EBUSY) {
					t.Errorf("a write by %d: %v", token, err)
				}
			}
			// The failed writes left neither a version nor a floor.
			if err := stuck.Write(t.Context(), "r", pass(4), c.new("stale")); !errors.As(err, new(*fence.StaleError)) {
				t.Errorf("4 after 5: %v", err)
			}
			if err := errors.Join(stuck.Raise(t.Context(), "r", pass(5)), g.Raise(t.Context(), "r", pass(6))); err != nil {
				t.Errorf("others: %v", err)
			}
			if got := contents(t, g); got != "old" {
				t.Errorf("read %q", got)
			}
			// A process dies, and the next one cannot complete its write.
			dying := *g
			killed := errors.New("killed")
			dying.failpoint = func(step string) error {
				if step == "committed" {
					return killed
				}
				return nil
			}
			if err := dying.Write(t.Context(), "r", pass(8), c.new("8's")); err != killed {
				t.Fatal(err)
			}
			if err := errors.Join(stuck.Raise(t.Context(), "r", pass(9)), stuck.Reset(t.Context(), "r", 9)); err != nil {
				t.Error(err)
			}
			if got := contents(t, g); got != "old" {
				t.Errorf("read %q after a crash", got)
			}
			if err := g.Write(t.Context(), "r", pass(9), c.new("9's")); err != nil {
				t.Error(err)
			}
			if got := contents(t, g); got != "9's" {
				t.Errorf("read %q in the end", got)
			}
			if left, err := filepath.Glob(filepath.Join(dir, ".fence", "making", "*")); err != nil || len(left) != 0 {
				t.Errorf("left behind: %q, %v", left, err)
			}
		})
	}
}

// TestVolumeInADirectory checks that a directory that contains a mount point is not replaced, and
// that a mounted volume is never deleted along with an old version.
func TestVolumeInADirectory(t *testing.T) {
	dir := t.TempDir()
	g := open(t, dir)
	if err := g.Write(t.Context(), "r", pass(5), asDirectory("old")); err != nil {
		t.Fatal(err)
	}
	mounted := ""
	g.mounts = func(dir string) []string {
		if mounted != "" && strings.HasPrefix(mounted, dir) {
			return []string{mounted}
		}
		return nil
	}
	mounted = filepath.Join(g.Path("r"), "sub")
	for _, token := range []fence.Token{5, 7} {
		if err := g.Write(t.Context(), "r", pass(token), asDirectory("new")); err == nil || !strings.Contains(err.Error(), mounted+" is mounted in it") {
			t.Errorf("a write by %d: %v", token, err)
		}
	}
	if err := g.Check(t.Context()); err == nil || !strings.Contains(err.Error(), mounted) {
		t.Errorf("Check: %v", err)
	}
	if err := g.Raise(t.Context(), "r", pass(5)); err != nil {
		t.Errorf("the floor has risen: %v", err)
	}
	if got := contents(t, g); got != "old" {
		t.Errorf("read %q", got)
	}
	// The volume is mounted right after the guard's check, and moves with the old version.
	mounted = ""
	g.failpoint = func(step string) error {
		if step == "aside" {
			old, err := filepath.Glob(filepath.Join(dir, ".fence", "making", "*", "old*", "sub"))
			if err != nil || len(old) != 1 {
				t.Fatal(old, err)
			}
			mounted = old[0]
		}
		return nil
	}
	for _, token := range []fence.Token{7, 8} {
		if err := g.Write(t.Context(), "r", pass(token), asFile("new")); err != nil {
			t.Errorf("a write by %d: %v", token, err)
		}
		if _, err := os.Stat(filepath.Join(mounted, "text")); err != nil {
			t.Errorf("after a write by %d the volume has lost its file: %v", token, err)
		}
	}
}

// TestHalfReplacedDirectory kills a process between the two renames. Then something else appears at
// the directory's path, or the second rename fails, or an operator removes the token file. No
// version may be lost before the new one is in place.
func TestHalfReplacedDirectory(t *testing.T) {
	half := func(t *testing.T) *Guard {
		g := open(t, t.TempDir())
		dying, killed := *g, errors.New("killed")
		dying.failpoint = func(step string) error {
			if step == "aside" {
				return killed
			}
			return nil
		}
		if err := g.Write(t.Context(), "r", pass(5), asDirectory("old")); err != nil {
			t.Fatal(err)
		}
		if err := dying.Write(t.Context(), "r", pass(7), asDirectory("new")); err != killed {
			t.Fatal(err)
		}
		return g
	}
	for what, start := range map[string]func(path string) error{
		"nothing":            func(string) error { return nil },
		"an empty directory": func(path string) error { return os.Mkdir(path, 0o700) },
		"a directory in use": func(path string) error { return asDirectory("start")(path) },
		"a file":             func(path string) error { return asFile("start")(path) },
		"two more crashes":   func(path string) error { return os.Mkdir(path, 0o700) },
	} {
		g := half(t)
		if err := start(g.Path("r")); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(what, "two") {
			dying := *g
			dying.failpoint = func(string) error { return errors.New("killed") }
			for range 2 {
				if err := dying.Read(t.Context(), "r", nil); err == nil {
					t.Fatal("did not die")
				}
				if err := start(g.Path("r")); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got := contents(t, g); got != "new" {
			t.Errorf("%s: read %q", what, got)
		}
		if err := g.Write(t.Context(), "r", pass(7), asDirectory("more")); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if left, err := filepath.Glob(filepath.Join(g.draftDir, "*")); err != nil || len(left) != 0 {
			t.Errorf("%s: left behind: %q, %v", what, left, err)
		}
	}

	versions := func(t *testing.T, g *Guard) int {
		all, err := filepath.Glob(filepath.Join(g.draftDir, "*", "*", "sub", "text"))
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	t.Run("the second rename fails", func(t *testing.T) {
		g := half(t)
		stuck := *g
		stuck.rename = func(from, to string) error {
			if to == g.Path("r") {
				return &os.LinkError{Op: "rename", Old: from, New: to, Err: syscall.EIO}
			}
			return os.Rename(from, to)
		}
		for range 2 {
			if err := stuck.Write(t.Context(), "r", pass(8), asDirectory("8's")); !errors.Is(err, syscall.EIO) || versions(t, g) != 2 {
				t.Errorf("%v; %d versions", err, versions(t, g))
			}
		}
		if got := contents(t, g); got != "new" {
			t.Errorf("read %q", got)
		}
		if err := stuck.Write(t.Context(), "r", pass(8), asDirectory("8's")); !errors.Is(err, syscall.EIO) || versions(t, g) != 2 {
			t.Errorf("a write that fails half way: %v; %d versions", err, versions(t, g))
		}
		if got := contents(t, g); got != "8's" {
			t.Errorf("read %q", got)
		}
	})
	t.Run("the token file is removed", func(t *testing.T) {
		g := half(t)
		if err := os.Remove(filepath.Join(g.metaDir, "r.token")); err != nil {
			t.Fatal(err)
		}
		if err := g.Write(t.Context(), "r", pass(8), asDirectory("8's")); err != nil {
			t.Error(err)
		}
		if got := contents(t, g); got != "8's" || versions(t, g) != 2 {
			t.Errorf("read %q; %d versions are kept", got, versions(t, g))
		}
	})
}

// TestCheckMovesNothing checks that Check leaves the data alone after an operator has emptied .fence
// under a running program.
func TestCheckMovesNothing(t *testing.T) {
	g := open(t, t.TempDir())
	if err := g.Write(t.Context(), "r", pass(5), asDirectory("old")); err != nil {
		t.Fatal(err)
	}
	for _, remove := range []string{"r.lock", "r.token", "making"} {
		if err := os.Remove(filepath.Join(g.metaDir, remove)); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.Check(t.Context()); err == nil {
		t.Error("Check found no problem")
	}
	if b, err := os.ReadFile(filepath.Join(g.Path("r"), "sub", "text")); err != nil || string(b) != "old" {
		t.Errorf("read %q, %v", b, err)
	}
}

// TestStoredFloorIsSynced checks that a floor that is stored but may not be on disk is acknowledged
// only after a successful sync.
func TestStoredFloorIsSynced(t *testing.T) {
	dir := t.TempDir()
	g := open(t, dir)
	full := errors.New("the disk is full")
	failing := *g
	failing.failpoint = func(step string) error {
		if step == "token moved" {
			return full
		}
		return nil
	}
	if err := failing.Raise(t.Context(), "r", pass(5)); err != full {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"a raise":                failing.Raise(t.Context(), "r", pass(5)),
		"a raise of a lower one": failing.Raise(t.Context(), "r", fence.Pass{Token: 6, Floor: 4}),
		"a write":                failing.Write(t.Context(), "r", pass(5), asFile("text")),
	} {
		if err != full {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := os.Stat(g.Path("r")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a failed write took effect: %v", err)
	}
	if err := errors.Join(g.Raise(t.Context(), "r", pass(5)), g.Write(t.Context(), "r", pass(5), asFile("text"))); err != nil {
		t.Error(err)
	}
}

// TestRelativeDirectory checks that a relative root is resolved when the guard is created.
func TestRelativeDirectory(t *testing.T) {
	here, elsewhere := t.TempDir(), t.TempDir()
	t.Chdir(here)
	g := open(t, ".")
	t.Chdir(elsewhere)
	open(t, ".")
	if err := g.Write(t.Context(), "r", pass(7), asFile("text")); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(here, "r")); err != nil {
		t.Error(err)
	}
}

// TestReset checks that Reset lowers a bogus floor and replaces a damaged one.
func TestReset(t *testing.T) {
	dir := t.TempDir()
	g := open(t, dir)
	if err := g.Write(t.Context(), "r", pass(fence.MaxToken), asFile("old")); err != nil {
		t.Fatal(err)
	}
	for _, damage := range []bool{false, true} {
		if damage {
			if err := os.WriteFile(filepath.Join(dir, ".fence", "r.token"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := g.Reset(t.Context(), "r", 8); err != nil {
			t.Fatal(err)
		}
		if err := g.Write(t.Context(), "r", pass(7), asFile("7's")); !errors.As(err, new(*fence.StaleError)) {
			t.Errorf("7 after a reset to 8: %v", err)
		}
		if err := g.Write(t.Context(), "r", pass(8), asFile("8's")); err != nil {
			t.Errorf("8 after a reset to 8: %v", err)
		}
	}
	if err := g.Reset(t.Context(), "r", fence.MaxToken+1); err == nil {
		t.Error("a floor above every token was set")
	}
	if got := contents(t, g); got != "8's" {
		t.Errorf("read %q", got)
	}
}

// TestCheck checks that Check reports each problem with its remedy.
func TestCheck(t *testing.T) {
	for _, c := range []struct {
		what string
		harm func(dir string) error
		want []string
	}{
		{"nothing", func(string) error { return nil }, nil},
		{"world-writable", func(dir string) error { return os.Chmod(dir, 0o777|fs.ModeSticky) }, []string{"chmod o-w", "chmod -t", "chmod -R g+rwX"}},
		{"a group without access", func(dir string) error { return os.Chmod(dir, 0o770) }, []string{"chmod -R g+rwX"}},
		{"no subdirectory", func(dir string) error { return os.RemoveAll(filepath.Join(dir, ".fence")) }, []string{"call New again"}},
		{"a file", func(dir string) error {
			return errors.Join(os.RemoveAll(filepath.Join(dir, ".fence")), os.WriteFile(filepath.Join(dir, ".fence"), nil, 0o600))
		}, []string{"is not a directory", "cannot write to"}},
	} {
		dir := filepath.Join(t.TempDir(), "guarded")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		g := open(t, dir)
		if err := c.harm(dir); err != nil {
			t.Fatal(err)
		}
		err := g.Check(t.Context())
		if (err == nil) != (c.want == nil) {
			t.Errorf("%s: %v", c.what, err)
		}
		for _, want := range c.want {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: %v; want %q", c.what, err, want)
			}
		}
	}
}

// TestPermissionsWithAnyUmask checks that the guard's own files get the directory's permissions, so
// that its group can write.
func TestPermissionsWithAnyUmask(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shared")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o770)); err != nil {
		t.Fatal(err)
	}
	before := syscall.Umask(0o022)
	defer syscall.Umask(before)
	g := open(t, dir)
	if err := g.Write(t.Context(), "r", pass(7), asFile("a")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]fs.FileMode{"": 0o770, "making": 0o770, "r.lock": 0o660, "r.token": 0o660} {
		info, err := os.Stat(filepath.Join(dir, ".fence", name))
		if err != nil || info.Mode().Perm() != want {
			t.Errorf(".fence/%s: %v, %v; want %v", name, info.Mode(), err, want)
		}
	}
	if err := g.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestNewWithoutADirectory(t *testing.T) {
	if _, err := New(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func TestFileNames(t *testing.T) {
	for resource, want := range map[string]string{
		"daily-2026_11.csv": "daily-2026_11.csv", ".fence": "%2Efence", "..": "%2E.", "a/b": "a%2Fb", "": "%", "%": "%25", "é": "%C3%A9",
	} {
		if got := fileName(resource); got != want {
			t.Errorf("%q has the file name %q, want %q", resource, got, want)
		}
	}
	for _, n := range []int{maxNameLen - 1, maxNameLen, maxNameLen + 1, 10 << 10} {
		name := fileName(strings.Repeat("n", n))
		if cut := n > maxNameLen; cut != (len(name) == 205) || !cut && len(name) != n {
			t.Errorf("a name of %d bytes has a file name of %d bytes", n, len(name))
		}
	}
}

func TestStreamErrorIsUnchanged(t *testing.T) {
	content := Stream(0o644, func(io.Writer) error { return io.ErrUnexpectedEOF })
	if err := open(t, t.TempDir()).Write(t.Context(), "r", pass(5), content); err != io.ErrUnexpectedEOF {
		t.Errorf("Write = %#v, want the function's error unchanged", err)
	}
}
