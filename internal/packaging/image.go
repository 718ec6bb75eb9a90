package main

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

const (
	imageName = "ghcr.io/distlock/distlock"
	imageUser = 65532 // the usual ID of the non-root user in minimal images
	dataDir   = "/var/lib/distlock"
)

// image builds a container image in the format of `docker save`, and prints its ID: the digest of
// its configuration, which stays the same when a tool loads or pushes the image.
func (b *builder) image(arch string) error {
	layer, err := b.rootFileSystem(arch)
	if err != nil {
		return err
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: arch, Created: v1.Time{Time: b.date}, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/usr/bin/distlock"},
			User:       fmt.Sprintf("%d:%[1]d", imageUser),
			// Variables rather than arguments, so that adding a flag does not drop the data directory.
			Env:          []string{"PATH=/usr/bin", "DISTLOCK_DATA_DIR=" + dataDir, "DISTLOCK_HTTP_ADDRESS=:50080", "DISTLOCK_METRICS_ADDRESS=:50081"},
			Volumes:      map[string]struct{}{dataDir: {}},
			ExposedPorts: map[string]struct{}{"50051/tcp": {}, "50080/tcp": {}, "50081/tcp": {}},
			// Unlike `cluster status`, this succeeds while other members are down.
			Healthcheck: &v1.HealthConfig{
				Test:     []string{"CMD", "/usr/bin/distlock", "cluster", "members", "--timeout", "4s"},
				Interval: 10 * time.Second, Timeout: 5 * time.Second, StartPeriod: time.Minute, Retries: 3,
			},
			Labels: map[string]string{
				"org.opencontainers.image.title": "distlock", "org.opencontainers.image.licenses": "Apache-2.0",
				"org.opencontainers.image.source": homepage, "org.opencontainers.image.version": b.version,
				"org.opencontainers.image.revision": b.commit,
			},
		},
	})
	if err != nil {
		return err
	}
	if image, err = mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: v1.Time{Time: b.date}}}); err != nil {
		return err
	}
	repository := imageName
	if b.version == "0.0.0-dev" { // never published; the chart makes the same choice
		repository = "distlock"
	}
	tag, err := name.NewTag(repository + ":" + b.version)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if err := tarball.Write(tag, image, &out); err != nil {
		return err
	}
	if err := b.save(fmt.Sprintf("distlock_%s_%s.image.tar", b.version, arch), out.Bytes()); err != nil {
		return err
	}
	id, err := image.ConfigName()
	if err == nil {
		fmt.Printf("  %s has the image ID %s\n", tag, id)
	}
	return err
}

// rootFileSystem returns the image's only layer.
func (b *builder) rootFileSystem(arch string) (v1.Layer, error) {
	binary, err := b.binary(platform{"linux", arch})
	if err != nil {
		return nil, err
	}
	notices, err := licenses(binary)
	if err != nil {
		return nil, err
	}
	var files []file
	for _, dir := range []string{"etc", "etc/ssl", "etc/ssl/certs", "usr", "usr/bin", "usr/share", "usr/share/doc", "usr/share/doc/distlock", "var", "var/lib"} {
		files = append(files, file{name: dir, mode: fs.ModeDir | 0o755})
	}
	files = append(files,
		file{name: "etc/group", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:\ndistlock:x:%d:\n", imageUser)},
		file{name: "etc/passwd", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:0::/:\ndistlock:x:%d:%[1]d::/:\n", imageUser)},
		file{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: rootCertificates()},
		file{name: "usr/bin/distlock", mode: 0o755, data: binary},
		// A new volume inherits this owner and mode. Runtimes put a user that the image does not list into the group root.
		file{name: dataDir[1:], mode: fs.ModeDir | 0o770, owner: imageUser})
	for _, f := range notices {
		f.name = "usr/share/doc/distlock/" + f.name
		files = append(files, f)
	}
	data, err := tarOf(files, b.date)
	if err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }, tarball.WithCompressedCaching)
}
