package imageconfig

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

func TestDockerfileHasTheSameConfiguration(t *testing.T) {
	config := New("https://"+find(t, "go.mod", `(?m)^module (\S+)`), "$VERSION", "$COMMIT")
	want := "COPY --from=build /image/ /\nARG VERSION\nARG COMMIT\n" + instructions(t, config)
	if got := find(t, "Dockerfile", `(?s)\nFROM scratch\n(.*)`); got != want {
		t.Errorf("the Dockerfile differs from make image; replace the lines after FROM scratch with:\n%s", want)
	}
}

func TestDockerfileHasTheSameVersions(t *testing.T) {
	if got, want := find(t, "Dockerfile", `FROM golang:(\S+)`), find(t, "go.mod", `(?m)^go (\d+\.\d+)`); got != want {
		t.Errorf("the Dockerfile builds with Go %s, want %s as in go.mod", got, want)
	}
	if got, want := find(t, "Dockerfile", `ARG VERSION=(\S+)`), find(t, "docs/deploy/helm/distlock/Chart.yaml", `(?m)^appVersion: "?([^"\s]+)`); got != want {
		t.Errorf("the Dockerfile's VERSION is %s, want %s as in make image", got, want)
	}
}

// instructions returns the Dockerfile instructions that produce a configuration.
func instructions(t *testing.T, c v1.Config) string {
	t.Helper()
	array := func(words []string) string { return `["` + strings.Join(words, `","`) + `"]` }
	keys := func(set map[string]struct{}) string { return strings.Join(slices.Sorted(maps.Keys(set)), " ") }
	text := fmt.Sprintf("ENTRYPOINT %s\nUSER %s\nENV %s\nVOLUME %s\nEXPOSE %s\n",
		array(c.Entrypoint), c.User, strings.Join(c.Env, "\nENV "), keys(c.Volumes), keys(c.ExposedPorts))
	h := c.Healthcheck
	text += fmt.Sprintf("HEALTHCHECK --interval=%s --timeout=%s --start-period=%s --retries=%d \\\n    %s %s\n",
		h.Interval, h.Timeout, h.StartPeriod, h.Retries, h.Test[0], array(h.Test[1:]))
	for _, name := range slices.Sorted(maps.Keys(c.Labels)) {
		text += fmt.Sprintf("LABEL %s=%q\n", name, c.Labels[name])
	}
	c.Entrypoint, c.User, c.Env, c.Volumes, c.ExposedPorts, c.Healthcheck, c.Labels = nil, "", nil, nil, nil, nil, nil
	if !reflect.ValueOf(c).IsZero() {
		t.Errorf("the configuration has settings without an instruction; add them to this function: %+v", c)
	}
	return text
}

// find returns the first group that a pattern matches in a file of the repository.
func find(t *testing.T, name, pattern string) string {
	t.Helper()
	text, err := os.ReadFile("../../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s does not match %s", name, pattern)
	}
	return string(match[1])
}
