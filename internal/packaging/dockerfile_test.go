//go:build linux

package main

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// fakeDocker defines a command docker that builds in $DIR, without a registry. The stand-in for
// the Go image is almost empty: this machine's /usr, Go toolchain and Go caches are mounted into it.
const fakeDocker = `buildah() { command buildah --root "$DIR/storage" --runroot "$DIR/run" --storage-driver vfs "$@"; }
mkdir -p "$DIR/base/tmp"
for name in bin lib lib64; do ln -s usr/$name "$DIR/base/$name"; done
base=$(buildah from scratch)
buildah copy $base "$DIR/base" /
buildah config --env PATH=/goroot/bin:/usr/bin --env GOCACHE=/cache --env GOMODCACHE=/modules --env GOPROXY=off $base
buildah commit $base "$(grep -o 'golang:[^ ]*' Dockerfile)"
docker() {
	buildah "$1" --pull=never --isolation chroot --format docker \
		-v /usr:/usr:ro -v "$(go env GOROOT):/goroot:ro" -v "$(go env GOCACHE):/cache" -v "$(go env GOMODCACHE):/modules" "${@:2}"
}
`

// TestDockerfileBuildsTheBinary runs the manual's command for users without Go.
func TestDockerfileBuildsTheBinary(t *testing.T) {
	t.Parallel()
	command := strings.Replace(documented(t, "docs/install.md", "--target binary"), "--output bin", `--output "$DIR/bin"`, 1)
	build := exec.Command("bash", "-ec", fakeDocker+command+`"$DIR/bin/distlock" version`)
	build.Env = append(os.Environ(), "DIR="+t.TempDir())
	contains(t, newMachine(t).run(build), "linux/"+host.arch+")")
}

// TestDockerfile checks that the Dockerfile builds the image that TestImageRuns runs.
func TestDockerfile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	build := exec.Command("bash", "-ec", fakeDocker+`docker build --build-arg VERSION --build-arg COMMIT -t "docker-archive:$DIR/image.tar" .`)
	build.Env = append(os.Environ(), "DIR="+dir, "VERSION="+testVersion, "COMMIT="+built.commit)
	newMachine(t).run(build) // without a network

	got := must(tarball.ImageFromPath(filepath.Join(dir, "image.tar"), nil))
	want := must(tarball.ImageFromPath(must(filepath.Glob(filepath.Join(built.out, "*.image.tar")))[0], nil))
	if got, want := listFiles(got), listFiles(want); !maps.Equal(got, want) {
		t.Errorf("files = %q, want %q", got, want)
	}
	config := must(got.ConfigFile()).Config
	delete(config.Labels, "io.buildah.version")
	config.Hostname, config.Image = "", "" // these describe the build container
	if got, want := must(json.Marshal(config)), must(json.Marshal(must(want.ConfigFile()).Config)); string(got) != string(want) {
		t.Errorf("configuration = %s, want %s", got, want)
	}
}

// listFiles returns the mode, owner and checksum of each file in an image.
func listFiles(image v1.Image) map[string]string {
	files := make(map[string]string)
	archive := tar.NewReader(mutate.Extract(image))
	for {
		header, err := archive.Next()
		if err == io.EOF {
			return files
		}
		mode := must(header, err).FileInfo().Mode()
		files[filepath.Clean(header.Name)] = fmt.Sprintf("%s %d:%d %x", mode, header.Uid, header.Gid, sha256.Sum256(must(io.ReadAll(archive))))
	}
}
