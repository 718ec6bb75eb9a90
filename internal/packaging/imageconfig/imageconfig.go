// Package imageconfig defines how the container image runs. The Dockerfile repeats these settings.
// The package is separate so that the test that compares the two needs neither root nor a build.
package imageconfig

import (
	"fmt"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

const (
	// User is the usual ID of the non-root user in minimal images.
	User = 65532
	// DataDir is the image's only volume.
	DataDir = "/var/lib/distlock"
)

// New returns the configuration of the image that is built from a commit of the repository at source.
func New(source, version, commit string) v1.Config {
	return v1.Config{
		Entrypoint: []string{"/usr/bin/distlock"},
		User:       fmt.Sprintf("%d:%[1]d", User),
		// Variables rather than arguments, so that adding a flag does not drop the data directory.
		Env: []string{
			"PATH=/usr/bin", "DISTLOCK_IN_IMAGE=1", "DISTLOCK_DATA_DIR=" + DataDir, "DISTLOCK_HTTP_ADDRESS=:50080", "DISTLOCK_METRICS_ADDRESS=:50081",
		},
		Volumes:      map[string]struct{}{DataDir: {}},
		ExposedPorts: map[string]struct{}{"50051/tcp": {}, "50080/tcp": {}, "50081/tcp": {}},
		// Unlike `cluster status`, this succeeds while other members are down.
		Healthcheck: &v1.HealthConfig{
			Test:     []string{"CMD", "/usr/bin/distlock", "cluster", "members", "--timeout", "4s"},
			Interval: 10 * time.Second, Timeout: 5 * time.Second, StartPeriod: time.Minute, Retries: 3,
		},
		Labels: map[string]string{
			"org.opencontainers.image.title": "distlock", "org.opencontainers.image.licenses": "Apache-2.0",
			"org.opencontainers.image.source": source, "org.opencontainers.image.version": version,
			"org.opencontainers.image.revision": commit,
		},
	}
}
