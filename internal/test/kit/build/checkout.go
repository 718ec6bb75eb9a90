//go:build unix

package build

import (
	"path/filepath"
	"testing"
)

// CheckOut returns the absolute path of a commit's source, which is cached in .bench. It fetches
// the rest of a shallow clone's history if the commit is missing.
func CheckOut(t testing.TB, commit string) string {
	t.Helper()
	root, err := repository()
	must(t, err)
	unlock, err := lock(filepath.Join(root, ".bench", "checkout"))
	must(t, err)
	defer unlock()
	tree, err := run(root, "sh", "-ec", `
		git cat-file -e "$0^{commit}" || git fetch -q --unshallow
		tree=.bench/$(git rev-parse --verify "$0^{commit}")
		if ! test -d $tree; then
			rm -rf $tree.part
			mkdir $tree.part
			git archive "$0" | tar x -C $tree.part
			mv $tree.part $tree
		fi
		echo $tree`, commit)
	must(t, err)
	return filepath.Join(root, tree)
}

// Release builds the distlock binary of a commit and returns its path.
func Release(t testing.TB, commit string) string {
	t.Helper()
	tree := CheckOut(t, commit)
	unlock, err := lock(tree)
	must(t, err)
	defer unlock()
	// Without -buildvcs=false, the binary would report the commit of the surrounding checkout.
	_, err = run(tree, "go", "build", "-buildvcs=false", "-o", "distlock", "./cmd/distlock")
	must(t, err)
	return filepath.Join(tree, "distlock")
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
