package pki

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// change is a writing command and the directory state that it starts from.
type change struct {
	prepare func(t *testing.T, dir string)
	do      func(dir string, o Options) (Written, error)
	retry   func(o Options) Options // the options for retrying after a crash
}

var changes = map[string]change{
	"init": {
		prepare: func(*testing.T, string) {},
		do:      Init, retry: forced,
	},
	"init --force": {
		prepare: populate,
		do:      func(dir string, o Options) (Written, error) { return Init(dir, forced(o)) }, retry: forced,
	},
	"rotate": {prepare: populate, do: Rotate, retry: same},
	"retire": {
		prepare: func(t *testing.T, dir string) {
			must(t)(Init(dir, at(start)))
			must(t)(Rotate(dir, at(start)))
		},
		do: Retire, retry: same,
	},
	"server": {
		prepare: func(t *testing.T, dir string) { must(t)(Init(dir, at(start))) },
		do:      leaf(func(a *Authority) (Written, error) { return a.Server([]string{"db"}) }), retry: renewed,
	},
	"server --renew": {
		prepare: populate,
		do: func(dir string, o Options) (Written, error) { // keeps its hosts
			return leaf(func(a *Authority) (Written, error) { return a.Server(nil) })(dir, renewed(o))
		},
		retry: renewed,
	},
	"first peer": {
		prepare: func(t *testing.T, dir string) { must(t)(Init(dir, at(start))) },
		do:      leaf(func(a *Authority) (Written, error) { return a.Peer("n1", nil) }),
	},
}

func populate(t *testing.T, dir string) {
	must(t)(Init(dir, at(start)))
	a := open(t, dir, at(start))
	must(t)(a.Server([]string{"db"}))
	must(t)(a.Client("billing"))
}

func leaf(do func(*Authority) (Written, error)) func(string, Options) (Written, error) {
	return func(dir string, o Options) (Written, error) {
		a, err := Open(dir, o)
		if err != nil {
			return Written{}, err
		}
		return do(a)
	}
}

func same(o Options) Options    { return o }
func forced(o Options) Options  { o.Force = true; return o }
func renewed(o Options) Options { o.Renew = true; return o }

// steps returns the disk operations that the change performs.
func (c change) steps(t *testing.T) (names []string) {
	dir := t.TempDir()
	c.prepare(t, dir)
	o := at(start)
	o.step = func(op, file string) error {
		names = append(names, op+" "+file)
		return nil
	}
	must(t)(c.do(dir, o))
	return names
}

// checkConsistent checks that no certificate has the wrong key and that every key is private.
func checkConsistent(t *testing.T, dir string) {
	t.Helper()
	infos, err := ShowDir(dir, start)
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range infos {
		if i.State == StateWrongKey || i.Kind == KindOther {
			t.Errorf("%+v", i)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if info, err := e.Info(); err != nil || strings.Contains(e.Name(), ".key") && info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v", e.Name(), info.Mode(), err)
		}
	}
}

// caKeys returns the contents of all CA keys, including backups.
func caKeys(t *testing.T, dir string) (found []string) {
	for name, text := range contents(t, dir) {
		if strings.HasPrefix(name, "ca.key") {
			found = append(found, text)
		}
	}
	return found
}

// TestCrash checks that a command interrupted before any step leaves no certificate with the
// wrong key, loses no CA key, and can be retried.
func TestCrash(t *testing.T) {
	type crash struct{}
	for name, c := range changes {
		t.Run(name, func(t *testing.T) {
			steps := c.steps(t)
			if len(steps) < 4 {
				t.Fatalf("only %q", steps)
			}
			for failAt, step := range steps {
				dir := t.TempDir()
				c.prepare(t, dir)
				before := caKeys(t, dir)
				o := at(start)
				n := 0
				o.step = func(string, string) error {
					if n++; n > failAt {
						panic(crash{})
					}
					return nil
				}
				func() {
					defer func() {
						if r := recover(); r != (crash{}) {
							t.Fatalf("before %q: %v", step, r)
						}
					}()
					c.do(dir, o)
				}()
				checkConsistent(t, dir)
				for _, key := range before {
					if !slices.Contains(caKeys(t, dir), key) {
						t.Errorf("before %q: the CA key is lost", step)
					}
				}

				// Retry the command.
				o = at(start.Add(time.Second))
				var err error
				if c.retry != nil {
					_, err = c.do(dir, c.retry(o))
					if errors.Is(err, ErrMissing) { // nothing to renew, because the first attempt wrote nothing
						_, err = c.do(dir, o)
					}
				} else if _, err = c.do(dir, o); err != nil { // the peer CA or the member's pair is incomplete
					f := forced(o)
					f.Peers = true
					if _, initErr := Init(dir, f); initErr != nil {
						t.Fatal(initErr)
					}
					_, err = c.do(dir, renewed(o))
					if errors.Is(err, ErrMissing) {
						_, err = c.do(dir, o)
					}
				}
				if err != nil {
					t.Errorf("retry after a crash before %q: %v", step, err)
				}
				checkConsistent(t, dir)
				for file := range contents(t, dir) {
					if strings.HasPrefix(file, ".") {
						t.Errorf("after a crash before %q and a retry, %s is left", step, file)
					}
				}
			}
		})
	}
}

// TestDiskFailure checks that a failed step is reported, leaves no temporary file, and changes
// nothing if it comes before the first rename.
func TestDiskFailure(t *testing.T) {
	for name, c := range changes {
		t.Run(name, func(t *testing.T) {
			for failAt, step := range c.steps(t) {
				dir := t.TempDir()
				c.prepare(t, dir)
				before := contents(t, dir)
				o := at(start)
				n, placed := 0, false
				o.step = func(op, file string) error {
					if n++; n > failAt {
						return syscall.ENOSPC
					}
					placed = placed || op == "rename"
					return nil
				}
				w, err := c.do(dir, o)
				if !errors.Is(err, syscall.ENOSPC) || strings.Count(err.Error(), "\n") > 0 {
					t.Errorf("%q fails: %+v, %v", step, w, err)
				}
				checkConsistent(t, dir)
				after := contents(t, dir)
				if !placed && !maps.Equal(before, after) {
					t.Errorf("%q fails, and the directory has changed", step)
				}
				for file := range after {
					if strings.HasSuffix(file, ".new") {
						t.Errorf("%q fails, and %s is left", step, file)
					}
				}
				for file, text := range before { // unchanged or renamed
					if strings.HasPrefix(file, "ca.key") && !slices.Contains(caKeys(t, dir), text) {
						t.Errorf("%q fails, and the CA key is lost", step)
					}
				}
			}
		})
	}
}

// TestFailureKeepsOldPair checks that an error before the new key is installed leaves the old
// key and certificate unchanged.
func TestFailureKeepsOldPair(t *testing.T) {
	for name, placed := range map[string]string{"server --renew": "rename server.key", "init --force": "rename ca.key"} {
		c := changes[name]
		steps := c.steps(t)
		key := slices.Index(steps, placed)
		if key < 0 {
			t.Fatalf("%q", steps)
		}
		for failAt := range key + 1 {
			dir := t.TempDir()
			c.prepare(t, dir)
			before := contents(t, dir)
			o := at(start)
			n := 0
			o.step = func(string, string) error {
				if n++; n > failAt {
					return syscall.EIO
				}
				return nil
			}
			if w, err := c.do(dir, o); !errors.Is(err, syscall.EIO) {
				t.Fatal(w, err)
			}
			if !maps.Equal(before, contents(t, dir)) {
				t.Errorf("%s: %q fails, and the pair has changed", name, steps[failAt])
			}
		}
	}
}

// TestWriteOrder checks that keys are installed before certificates, with a sync after each.
func TestWriteOrder(t *testing.T) {
	for name, want := range map[string]string{
		"server": "create server.key, write server.key, create server.crt, write server.crt, " +
			"rename server.key, sync server.key, rename server.crt, sync server.crt",
		"server --renew": "create server.key, write server.key, create server.crt, write server.crt, " +
			"rename .server.crt.old, sync .server.crt.old, rename server.key, sync server.key, rename server.crt, sync server.crt",
	} {
		if got := strings.Join(changes[name].steps(t), ", "); got != want {
			t.Errorf("%s: %s", name, got)
		}
	}
}
