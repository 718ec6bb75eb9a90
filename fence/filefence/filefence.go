// Package filefence guards files and directories on a local disk.
//
//	guard, err := filefence.New("/srv/reports")
//	...
//	err = guard.Write(ctx, "daily.csv", lock.Pass(), filefence.Bytes(text, 0o644))
//
// A resource is one entry of the guard's directory: a file or a directory,
// replaced as a whole. Readers open Path and see an old version or a new one,
// never half of one. When a directory is replaced there is a moment with
// neither; Read waits until it has passed.
//
// # How a write is made
//
// The guard keeps its own files in the subdirectory .fence, two names for a
// resource: a lock file, and a token file with the stored floor. A write first
// asks whether its pass may write, and makes the new version in .fence/making,
// while others may write. Then it takes the lock (flock, which ends with its
// process), compares again, and renames the version to its place. If the floor
// rises with the write, the token file is replaced first and names the version
// that goes with it: that rename is the moment at which the write happens. A
// process that dies before that moment leaves no trace but a version in making,
// which the resource's next write removes; if it dies after it, the next
// process that takes the lock completes the write. An unguarded reader may see
// the old version until then; a holder that calls Raise before it reads does
// not.
//
// Nothing can replace what is a mount of its own, a directory in which something
// is mounted, or a directory that came with a container's image (overlayfs): the
// new version is given up, and Write returns the error. Check names the mounts.
// Put the guarded directory on a volume, and what stands in it with it.
//
// Between the two renames that replace a directory, its old and its new version
// are both in .fence/making. If the second rename fails there, both stay, Write
// returns the error, and each later use of the resource tries the rename again
// before anything else.
//
// # Where it holds
//
// On one machine: flock and rename over a network file system promise less.
// Every writer must go through the guard, and nothing stops a writer that does
// not. Nobody but the guard may change anything in .fence while there are
// writers: a write whose lock file is removed under it is given up with an
// error when it notices. A process that is paused while it holds the lock, in
// Update or Read, lets others wait, as long as their contexts allow, until it
// goes on or is killed. Where the file system ignores case, as on macOS, names
// must differ in more than case.
//
// All writers must be one user, or share a group that may write to the
// guarded directory: the guard's own files get that directory's permissions,
// whatever the umask. A directory that another user has made cannot be
// replaced.
//
// A restored backup must include .fence, as it was at the same moment.
//
// The package works on Linux, macOS and the BSDs; elsewhere all methods return
// errors.ErrUnsupported.
package filefence

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/flock"
)

// Content makes the new version of a resource at path: a file, or a directory
// with its contents. path does not exist when Content is called. The guard
// syncs the result, and deletes it when Content returns an error.
type Content func(path string) error

// Bytes makes a file with the given content and permissions (before umask).
func Bytes(content []byte, perm fs.FileMode) Content {
	return func(path string) error { return os.WriteFile(path, content, perm) }
}

// Stream makes a file with the given permissions (before umask) and the content
// that write writes.
func Stream(perm fs.FileMode, write func(io.Writer) error) Content {
	return func(path string) error {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
		if err != nil {
			return err
		}
		return errors.Join(write(f), f.Close())
	}
}

// Guard guards the entries of one directory. All methods are safe for use by
// many goroutines and processes.
type Guard struct {
	root   string
	own    string      // the guard's own subdirectory
	making string      // a subdirectory of own, where new versions are made
	mode   fs.FileMode // permissions of root, which own files get

	// at is called at each step of a write where a process may die; an error ends
	// the write there, without cleaning up. For tests.
	at func(step string) error
	// rename is os.Rename, and mounts is flock.Mounts. For tests.
	rename func(from, to string) error
	mounts func(dir string) []string
}

var _ fence.Guard[Content] = (*Guard)(nil)

// New guards the entries of the directory root, which must exist. A relative
// root is resolved here, once. A program calls Check next.
func New(root string) (*Guard, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("filefence: %w", err)
	}
	own := filepath.Join(root, ".fence")
	g := &Guard{root: root, own: own, making: filepath.Join(own, "making"), at: func(string) error { return nil },
		rename: os.Rename, mounts: flock.Mounts}
	info, err := os.Stat(root)
	if err != nil {
		return nil, fmt.Errorf("filefence: %w", err)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("filefence: %s is not a directory", root)
	}
	g.mode = info.Mode().Perm()
	for _, dir := range []string{own, g.making} {
		err := os.Mkdir(dir, 0o700)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err == nil {
			err = os.Chmod(dir, g.mode|info.Mode()&fs.ModeSetgid)
		}
		if err != nil {
			return nil, g.explain(err)
		}
	}
	if err := syncPath(root); err != nil {
		return nil, fmt.Errorf("filefence: %w", err)
	}
	return g, nil
}

// explain adds to an error of permissions what they must be.
func (g *Guard) explain(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("filefence: %w: all writers must be one user, or share a group that may write to %s and all in %s", err, g.root, g.own)
	}
	return err
}

// Path returns the path of the resource. A name of letters, digits and "._-"
// that does not begin with a dot is used as file name; other bytes are escaped
// as in URLs, and a long name is cut and marked with its hash.
func (g *Guard) Path(resource string) string { return filepath.Join(g.root, fileName(resource)) }

// Write replaces the resource with what content makes, as fence.Guard describes
// it. content runs before the resource is locked, so that nobody waits for it:
// a holder who is granted the lock meanwhile raises the floor, and this write
// is then refused. It must not depend on the present version: see Update.
//
// If ctx ends before the write has happened, it does not happen, and the error
// is the context's cause.
func (g *Guard) Write(ctx context.Context, resource string, pass fence.Pass, content Content) error {
	var d *draft
	err := g.locked(ctx, resource, func(e *entry) (err error) {
		d, err = e.begin(resource, pass)
		return err
	})
	if err != nil {
		return err
	}
	defer g.end(d)
	if err := g.make(d, content); err != nil {
		return err
	}
	return g.locked(ctx, resource, func(e *entry) error { return e.put(ctx, resource, pass, d) })
}

// Update is Write for a version that depends on the present one, at old. change
// makes the new version at path. The resource is locked for as long as change
// runs, and others wait, also a holder who calls Raise. change must not use the
// guard for the same resource. If the resource was never written, old does not
// exist.
func (g *Guard) Update(ctx context.Context, resource string, pass fence.Pass, change func(old, path string) error) error {
	return g.locked(ctx, resource, func(e *entry) error {
		d, err := e.begin(resource, pass)
		if err != nil {
			return err
		}
		defer g.end(d)
		if err := g.make(d, func(path string) error { return change(e.path, path) }); err != nil {
			return err
		}
		return e.put(ctx, resource, pass, d)
	})
}

// draft is a version that is being made: a directory of its own, which is
// locked while its process lives.
type draft struct {
	number uint64
	lock   *os.File // the directory
	path   string   // of the version in it
	keep   bool     // the token file may name it; or, in tests, its process has died
}

// begin checks the pass, removes the drafts of dead processes, and makes a new one.
// Drafts of a resource are made and removed by others only while it is locked.
func (e *entry) begin(resource string, pass fence.Pass) (*draft, error) {
	if _, err := fence.Next(resource, e.floor, pass); err != nil {
		return nil, err
	}
	making := e.guard.making
	all, err := os.ReadDir(making)
	if err != nil {
		return nil, e.guard.explain(err)
	}
	for _, entry := range all {
		// No name of a resource includes the mark.
		if name, _, ok := strings.Cut(entry.Name(), "~"); !ok || name != filepath.Base(e.path) {
			continue
		}
		dir := filepath.Join(making, entry.Name())
		if f, err := os.Open(dir); err == nil {
			if ok, err := flock.Try(f); ok && err == nil {
				e.guard.drop(dir) // what cannot be removed is in nobody's way
			}
			f.Close()
		}
	}
	d := &draft{number: rand.Uint64()>>1 + 1}
	d.path = e.version(d.number)
	dir := filepath.Dir(d.path)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, e.guard.explain(err)
	}
	if d.lock, err = os.Open(dir); err != nil {
		return nil, err
	}
	ok, err := flock.Try(d.lock)
	if err == nil && !ok {
		err = errors.New("locked by another")
	}
	if err == nil {
		err = os.Chmod(dir, e.guard.mode)
	}
	if err != nil {
		e.guard.end(d)
		return nil, &fs.PathError{Op: "lock", Path: dir, Err: err}
	}
	return d, nil
}

func (g *Guard) end(d *draft) {
	if !d.keep {
		g.drop(d.lock.Name())
	}
	d.lock.Close() // this unlocks
}

// drop removes the directory of a draft, with the versions that it has replaced.
// It leaves what is not the guard's to remove: a volume that is mounted there,
// and the two versions of a replacement that was half done when somebody removed
// its token file.
func (g *Guard) drop(dir string) {
	if len(g.mounts(dir)) > 0 {
		return
	}
	if _, err := os.Lstat(filepath.Join(dir, "new")); err == nil {
		if n, err := replaced(dir); n > 0 || err != nil {
			return
		}
	}
	removeAll(dir)
}

// replaced returns how many versions have been moved to the directory of a
// draft, to make room for it.
func replaced(dir string) (n int, err error) {
	all, err := os.ReadDir(dir)
	for _, entry := range all {
		if strings.HasPrefix(entry.Name(), "old") {
			n++
		}
	}
	return n, err
}

// make makes a version and brings it to the disk.
func (g *Guard) make(d *draft, content Content) error {
	if err := content(d.path); err != nil {
		return err
	}
	if err := g.step(d, "made"); err != nil {
		return err
	}
	if err := syncTree(d.path); err != nil {
		return err
	}
	return g.step(d, "synced")
}

func (g *Guard) step(d *draft, name string) error {
	err := g.at(name)
	d.keep = d.keep || err != nil
	return err
}

// put makes a draft the resource's version, with the higher floor.
func (e *entry) put(ctx context.Context, resource string, pass fence.Pass, d *draft) error {
	next, err := fence.Next(resource, e.floor, pass)
	if err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := e.replaceable(); err != nil {
		return err
	}
	if next == e.floor && !isDirectory(d.path) && !isDirectory(e.path) {
		// The floor stays: the write is only the rename.
		if err := e.syncFloor(); err != nil {
			return err
		}
		if err := e.held(); err != nil {
			return err
		}
		if err := e.guard.rename(d.path, e.path); err != nil {
			return &stuckError{err}
		}
		return syncPath(e.guard.root)
	}
	// The version's name must be on the disk before the token file refers to it.
	if err := errors.Join(syncPath(filepath.Dir(d.path)), syncPath(e.guard.making)); err != nil {
		return err
	}
	d.keep = true
	before := e.floor
	if err := e.commit(next, d.number); err != nil {
		return err
	}
	if err := e.guard.at("committed"); err != nil {
		return err
	}
	err = e.finish()
	if errors.As(err, new(*stuckError)) {
		// It has not happened, and nobody has seen its floor, for the lock is
		// still held.
		if undo := e.commit(before, 0); undo != nil {
			return errors.Join(err, undo)
		}
	} else if err != nil {
		return err
	}
	d.keep = false
	return err
}

// replaceable returns an error if the present version is a directory that must
// not or could not be moved away: before the write happens, and not after it.
func (e *entry) replaceable() error {
	info, err := os.Lstat(e.path)
	if err != nil || !info.IsDir() {
		return nil
	}
	if mounts := e.guard.mounts(e.path); len(mounts) > 0 {
		return fmt.Errorf("filefence: %s cannot be replaced, because %s is mounted in it: mount that elsewhere", e.path, strings.Join(mounts, ", "))
	}
	if info.Mode().Perm()&0o022 != 0 {
		return nil
	}
	if owner, ok := flock.Owner(info); ok && os.Geteuid() != 0 && owner != os.Geteuid() {
		return fmt.Errorf("filefence: %s is a directory of another user (%d), who must replace or remove it", e.path, owner)
	}
	return nil
}

// Raise stores the higher floor without writing, as fence.Guard describes it.
func (g *Guard) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	return g.locked(ctx, resource, func(e *entry) error {
		next, err := fence.Next(resource, e.floor, pass)
		if err != nil {
			return err
		}
		if next == e.floor {
			return e.syncFloor()
		}
		return e.commit(next, e.number)
	})
}

// Reset sets a resource's floor, also to a lower one, and replaces a token file
// that is damaged: for operators, after a pass that no grant has given has
// raised it, or when tokens begin anew. Call it only when no holder from before
// floor can still write. The token of the present holder is the right floor if
// there is one, and 0 if there is none. A floor above fence.MaxToken is refused.
func (g *Guard) Reset(ctx context.Context, resource string, floor fence.Token) error {
	if floor > fence.MaxToken {
		return fmt.Errorf("filefence: %d is above every token, and no floor", floor)
	}
	return g.lock(ctx, resource, func(e *entry) error {
		if err := e.load(); err != nil && !errors.As(err, new(*damagedError)) {
			return err
		}
		if err := e.complete(); err != nil {
			return err
		}
		return e.commit(floor, e.number)
	})
}

// Read calls read with the resource's path while nobody writes to it. If the
// resource was never written, path does not exist. Opening Path directly works
// too, except as the package comment says about directories.
func (g *Guard) Read(ctx context.Context, resource string, read func(path string) error) error {
	return g.locked(ctx, resource, func(e *entry) error { return read(e.path) })
}

// locked runs do while no other process or goroutine uses the resource, after
// completing what a dead one has left.
func (g *Guard) locked(ctx context.Context, resource string, do func(*entry) error) error {
	return g.lock(ctx, resource, func(e *entry) error {
		if err := e.load(); err != nil {
			return err
		}
		if err := e.complete(); err != nil {
			return g.explain(err)
		}
		return do(e)
	})
}

// lock runs do while no other process or goroutine uses the resource.
func (g *Guard) lock(ctx context.Context, resource string, do func(*entry) error) error {
	name := fileName(resource)
	e := &entry{guard: g, path: filepath.Join(g.root, name), own: filepath.Join(g.own, name)}
	for {
		if err := e.open(ctx); err != nil {
			return g.explain(err)
		}
		if e.held() == nil {
			break
		}
		e.lock.Close() // somebody has removed the file in between
	}
	defer e.lock.Close() // this unlocks
	return do(e)
}

// open opens the lock file and waits until it has locked it.
func (e *entry) open(ctx context.Context) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	f, err := os.OpenFile(e.own+".lock", os.O_RDWR|os.O_CREATE, e.guard.mode&0o666)
	if err != nil {
		return err
	}
	// A wait in the kernel could not be cancelled: ask again and again.
	for pause := 100 * time.Microsecond; ; pause = min(2*pause, 20*time.Millisecond) {
		ok, err := flock.Try(f)
		if err != nil {
			f.Close()
			return &fs.PathError{Op: "lock", Path: f.Name(), Err: err}
		}
		if ok {
			e.lock = f
			return e.guard.share(f)
		}
		select {
		case <-ctx.Done():
			f.Close()
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// share gives one of the guard's own files the permissions of the directory, if
// this process has made it.
func (g *Guard) share(f *os.File) error {
	info, err := f.Stat()
	if err != nil || info.Mode().Perm() == g.mode&0o666 {
		return err
	}
	if err := f.Chmod(g.mode & 0o666); err != nil && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return nil
}

// held returns an error if the lock file is no longer the one that is locked:
// somebody may have removed it, and then another process locks another file.
func (e *entry) held() error {
	mine, err := e.lock.Stat()
	if err != nil {
		return err
	}
	now, err := os.Stat(e.lock.Name())
	if err == nil && os.SameFile(mine, now) {
		return nil
	}
	return fmt.Errorf("filefence: %s was removed during the write, which is given up: only the guard may change files in %s", e.lock.Name(), e.guard.own)
}

// entry is a resource while it is locked.
type entry struct {
	guard *Guard
	path  string
	own   string   // beginning of the names of the guard's own files
	lock  *os.File // locked

	// From the token file.
	floor  fence.Token
	number uint64 // of the version that goes with the floor; random, 0 for none
}

// version returns the path where the version with that number is made.
func (e *entry) version(number uint64) string {
	return filepath.Join(e.guard.making, fmt.Sprintf("%s~%d", filepath.Base(e.path), number), "new")
}

// The token file, one line. It is always replaced as a whole, so a file that
// cannot be read is damaged: it is refused, and never taken for a floor of 0.
const tokenFormat = "distlock-fence 1 floor %d version %d\n"

func (e *entry) load() error {
	name := e.own + ".token"
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = fmt.Sscanf(string(text), tokenFormat, &e.floor, &e.number)
	if err != nil || fmt.Sprintf(tokenFormat, e.floor, e.number) != string(text) || e.floor > fence.MaxToken {
		e.floor, e.number = 0, 0
		return &damagedError{name, text}
	}
	return nil
}

type damagedError struct {
	name string
	text []byte
}

func (e *damagedError) Error() string {
	return fmt.Sprintf("filefence: %s is damaged: %.100q; after a look at the last token, Guard.Reset replaces it", e.name, e.text)
}

// commit stores a floor and the number of the version that goes with it.
func (e *entry) commit(floor fence.Token, number uint64) error {
	fresh := e.own + ".token.new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) { // left by a process that died, perhaps another user's
		return err
	}
	f, err := os.OpenFile(fresh, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, tokenFormat, floor, number)
	if err := errors.Join(err, e.guard.share(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := e.guard.at("token made"); err != nil {
		return err
	}
	// The last moment to see that the lock is lost, and that somebody else has
	// written since.
	now := entry{guard: e.guard, own: e.own}
	if err := now.load(); err == nil && (now.floor != e.floor || now.number != e.number) {
		return fmt.Errorf("filefence: %s.token has changed under the lock: only the guard may change files in %s", e.own, e.guard.own)
	}
	if err := e.held(); err != nil {
		return err
	}
	if err := os.Rename(fresh, e.own+".token"); err != nil {
		return err
	}
	e.floor, e.number = floor, number
	return e.syncFloor()
}

// syncFloor brings the name of the token file to the disk. Who acknowledges a
// floor that is stored already does it too: whoever stored it may have died or
// failed before.
func (e *entry) syncFloor() error {
	if err := e.guard.at("token moved"); err != nil {
		return err
	}
	return syncPath(e.guard.own)
}

// complete finishes the write of a process that has died. A version that cannot
// take its place is given up: nobody was told that it was written.
func (e *entry) complete() error {
	err := e.finish()
	if errors.As(err, new(*stuckError)) {
		return e.commit(e.floor, 0)
	}
	return err
}

// stuckError is why a version could not take its place. All is as before.
type stuckError struct{ err error }

func (e *stuckError) Error() string {
	return fmt.Sprintf("filefence: the new version cannot take its place, and is given up: %v", e.err)
}
func (e *stuckError) Unwrap() error { return e.err }

// stuck returns the error of a version that err keeps from its place. Once an
// old version has been moved, neither is given up.
func (e *entry) stuck(moved int, err error) error {
	if moved == 0 {
		return &stuckError{err}
	}
	return fmt.Errorf("filefence: the new version of %s cannot take its place yet: %w; both versions are in %s, and the next use of the resource tries again", e.path, err, filepath.Dir(e.version(e.number)))
}

// finish moves the version that was committed last to its place, if that has
// not happened yet.
func (e *entry) finish() error {
	made := e.version(e.number)
	info, err := os.Lstat(made)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// A rename cannot replace a directory that is not empty. The old version goes
	// where drafts are removed, now or by the next write. If one is there already,
	// its process died here, and what stands at the path has been put there since.
	dir := filepath.Dir(made)
	n, err := replaced(dir)
	if err != nil {
		return err
	}
	if info.IsDir() || isDirectory(e.path) {
		err := e.replaceable()
		if err == nil {
			err = e.guard.move(e.path, filepath.Join(dir, fmt.Sprintf("old%d", n)))
		}
		switch {
		case err == nil:
			n++
		case !errors.Is(err, fs.ErrNotExist):
			return e.stuck(n, err)
		}
		if err := e.guard.at("aside"); err != nil {
			return err
		}
	}
	if err := e.guard.move(made, e.path); err != nil {
		return e.stuck(n, err)
	}
	// A rename from one name of a file to another does nothing: the version may be
	// the present one by a hard link, or the crash of a machine may have left it
	// its old name too. Who finds that name later must not take it for unfinished.
	if err := os.Remove(made); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(syncPath(e.guard.root), syncPath(dir))
}

func isDirectory(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// removeAll is os.RemoveAll also for directories that their owner may not
// write to.
func removeAll(path string) error {
	err := os.RemoveAll(path)
	if errors.Is(err, fs.ErrPermission) {
		filepath.WalkDir(path, func(path string, d fs.DirEntry, _ error) error {
			if d == nil || !d.IsDir() {
				return nil
			}
			if info, err := d.Info(); err == nil { // what is left, its owner may remove
				os.Chmod(path, info.Mode().Perm()|0o700)
			}
			return nil
		})
		err = os.RemoveAll(path)
	}
	return err
}

// move renames, also a directory that its owner may not write to: its entry
// ".." changes with its place.
func (g *Guard) move(from, to string) error {
	err := g.rename(from, to)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	info, err2 := os.Lstat(from)
	if err2 != nil || !info.IsDir() || os.Chmod(from, info.Mode().Perm()|0o200) != nil {
		return err
	}
	if err := g.rename(from, to); err != nil {
		return errors.Join(err, os.Chmod(from, info.Mode().Perm()))
	}
	return os.Chmod(to, info.Mode().Perm())
}

// syncTree syncs path, and everything in it, to the disk.
func syncTree(path string) error {
	if _, err := os.Lstat(path); err != nil {
		return fmt.Errorf("filefence: the write has made nothing: %w", err)
	}
	return filepath.WalkDir(path, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() && !d.Type().IsRegular() {
			return err
		}
		return syncPath(path)
	})
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// longest is the longest name that is not cut. A cut name with its hash is
// longer than that, so it equals no name that was not cut. With the guard's own
// endings both stay below 255.
const longest = 200

func fileName(resource string) string {
	var b strings.Builder
	for i := range len(resource) {
		c := resource[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == '-', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	switch name := b.String(); {
	case name == "":
		return "%"
	case len(name) > longest:
		return fmt.Sprintf("%s%%%x", name[:longest-2*sha256.Size+4], sha256.Sum256([]byte(resource)))
	default:
		return name
	}
}
