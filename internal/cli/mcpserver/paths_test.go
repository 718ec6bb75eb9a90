//go:build unix

//lint:file-ignore SA1019 Hosts still offer roots.

package mcpserver

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"
)

// checkout creates a repository with the directory src, and the symbolic link alias to it.
func checkout(t *testing.T) string {
	dir := resolveLinks(t.TempDir())
	for _, err := range []error{os.Mkdir(dir+"/.git", 0o700), os.Mkdir(dir+"/src", 0o700), os.Symlink("src", dir+"/alias")} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestSpellingsOfPathShareLock(t *testing.T) {
	root := checkout(t)
	for project, want := range map[string]string{"": "file:" + root + "/src/new/a", "shop": "file:shop/src/new/a"} {
		for dir, files := range map[string][]string{
			root:            {"src/new/a", "./src//new/a", "src/new/a/../a", "alias/new/a", root + "/src/new/a"},
			root + "/src":   {"new/a", "../src/new/a", root + "/alias/new/a"},
			root + "/alias": {"new/a"},
		} {
			for _, file := range files {
				if got, info, _ := NewPaths(dir, project).lockName(file); got != want || info != nil {
					t.Errorf("%s in %s: got %s, want %s", file, dir, got, want)
				}
			}
		}
	}
	if got, _, _ := NewPaths(root, "shop").lockName(root + "2/a"); got != "file:"+root+"2/a" {
		t.Errorf("a file outside the project has the lock %s", got)
	}
}

func TestLockNameIgnoresSessionDirectory(t *testing.T) {
	root := checkout(t)
	if err := os.WriteFile(root+"/src/.git", nil, 0o600); err != nil { // a submodule
		t.Fatal(err)
	}
	for _, dir := range []string{root, root + "/src", "/", checkout(t)} {
		for file, want := range map[string]string{"/a": "file:shop/a", "/src/b": "file:shop/b"} {
			if got, _, err := NewPaths(dir, "shop").lockName(root + file); got != want {
				t.Errorf("%s in %s: got %s, want %s (%v)", file, dir, got, want, err)
			}
		}
	}
}

func TestMisleadingPathsAreRefused(t *testing.T) {
	root := checkout(t)
	touch(t, root+"/why?", root+"/@types/a")
	for refused, files := range map[bool][]string{
		true: {
			"~", "~/a", "~bob/a", "file:///a", "https://example.com/a", "*.go", "src/?.go", "{a,b}.go", "alias/../a", "alias/b/../../a",
			"a.go:12", "Makefile:1:2", "a.go#L1-L2", "a.go(1,2)", "a.py::test", "@a.go", "@src/a.go", "$HOME/a.go", "/x/$USER/a", "${dir}/a", "%TEMP%/a",
			`src\a.go`, `"a.go"`, "`a.go`", " a.go", "a.go\n", "a.go, b.go", "[a](a.go)", "@types/a/b",
		},
		false: {"[id].tsx", "{{name}}/a", "~$a.docx", "a~", "why?", "alias/b/../a", "@types/b", "src/@modal/a", "$id.tsx", "src/$id/a", "a%20b%20c", "a (1).go"},
	} {
		for _, file := range files {
			if _, _, err := NewPaths(root, "").lockName(file); (err != nil) != refused {
				t.Errorf("%s: got the error %v, want refused = %v", file, err, refused)
			}
		}
	}
}

// touch creates empty files and their directories.
func touch(t *testing.T, files ...string) {
	for _, file := range files {
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDanglingLinkKeepsLockName(t *testing.T) {
	root := checkout(t)
	for link, target := range map[string]string{"one": "two", "two": "alias/new/a", "dir": root + "/src/new", "loop": "loop"} {
		if err := os.Symlink(target, root+"/"+link); err != nil {
			t.Fatal(err)
		}
	}
	paths := NewPaths(root, "shop")
	for range 2 {
		for _, file := range []string{"one", "dir/a"} {
			if got, _, err := paths.lockName(file); got != "file:shop/src/new/a" {
				t.Errorf("%s has the lock %s, want its target's (%v)", file, got, err)
			}
		}
		touch(t, root+"/src/new/a")
	}
	if got, _, err := paths.lockName("loop"); err == nil {
		t.Errorf("a loop has the lock %s, want an error", got)
	}
}

func TestRelativePathsUseRoots(t *testing.T) {
	home, shop, lib := checkout(t), checkout(t), checkout(t)
	touch(t, home+"/a", shop+"/a", shop+"/both", lib+"/both", lib+"/b", shop+"/src/c")
	for _, version := range []string{"2025-06-18", statelessVersion} {
		inBubble(t, func(t *testing.T, w *world) {
			const ambiguous = `cannot tell which directory * [error]`
			file := func(name string) string { return `{"files": ["` + name + `"], "reason": "r"}` }
			a := w.agentWith("a", NewPaths(home, ""), version)
			a.host.AddRoots(&mcp.Root{URI: "file://" + shop})
			a.want("acquire", file("a"), `HELD "file:`+shop+`/a"*`)
			a.want("acquire", file("new"), `HELD "file:`+shop+`/new"*`, `NEW FILE "file:`+shop+`/new": does not exist yet*`)
			a.host.AddRoots(&mcp.Root{URI: "file://" + lib})
			a.want("acquire", file("b"), `HELD "file:`+lib+`/b"*`)
			a.want("acquire", file("both"), ambiguous)
			a.want("acquire", file("other"), ambiguous)
			a.want("release", `{"files": ["a"]}`, `RELEASED*`)

			inside := w.agentWith("b", NewPaths(shop+"/src", ""), version)
			inside.host.AddRoots(&mcp.Root{URI: "file://" + shop})
			inside.want("acquire", file("c"), `HELD "file:`+shop+`/src/c"*`)
			inside.want("acquire", file("a"), `HELD "file:`+shop+`/a"*`)
		})
	}
}

func TestFileLocks(t *testing.T) {
	root, unrelated := checkout(t), checkout(t)
	touch(t, root+"/src/a", root+"/src/ab", root+"/src.txt", unrelated+"/src/a")
	inBubble(t, func(t *testing.T, w *world) {
		a, b := w.agentIn("a", NewPaths(root, "shop")), w.agentIn("b", NewPaths(root+"/src", "shop"))
		a.want("acquire", `{"files": ["src/a", "./src/a", "src.txt"], "reason": "r"}`, `HELD "file:shop/src.txt", "file:shop/src/a" (*`)
		b.want("acquire", `{"files": ["a"], "reason": "r", "wait_seconds": 0}`, `NOT ACQUIRED*`, `"file:shop/src/a": held by "a"* [error]`)
		b.want("acquire", `{"files": ["."], "reason": "r"}`, `"." is a directory* [error]`)
		b.want("acquire", `{"files": ["ab"], "reason": "r"}`, `HELD*`)
		b.want("who", `{"path": "."}`, `"file:shop/src/a": *`, `"file:shop/src/ab": *`)
		b.want("who", `{"path": "a"}`, `"file:shop/src/a": *`)
		b.want("release", `{"names": ["file:shop/src/ab"]}`, `RELEASED*`)
		w.agentIn("c", NewPaths(unrelated, "")).want("acquire", `{"files": ["src/a"], "reason": "r"}`, `HELD*`)
	})
}
