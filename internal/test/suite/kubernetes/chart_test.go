//go:build linux

package kubernetes

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/kubernetes/scheme"
)

var rewrite = flag.Bool("rewrite", false, "regenerate the manifests in docs/deploy/kubernetes")

const (
	releaseName   = "distlock"
	namespaceName = "default"
)

// render returns the chart's manifests for a release. values is a YAML document.
func render(release, values string) (string, error) {
	chart, err := loader.Load(filepath.Join(repository, "docs/deploy/helm/distlock"))
	if err != nil {
		return "", err
	}
	given, err := chartutil.ReadValues([]byte(values))
	if err != nil {
		return "", err
	}
	all, err := chartutil.ToRenderValues(chart, given, chartutil.ReleaseOptions{Name: release, Namespace: namespaceName}, nil)
	if err != nil {
		return "", err
	}
	files, err := engine.Render(chart, all)
	if err != nil {
		return "", err
	}
	var documents []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if filepath.Ext(name) == ".yaml" {
			documents = append(documents, files[name])
		}
	}
	return strings.Join(documents, "---\n"), nil
}

// manifests holds the objects of one release.
type manifests struct {
	set               *appsv1.StatefulSet
	service, headless *corev1.Service
	budget            *policyv1.PodDisruptionBudget
}

// decodeChart renders the chart and decodes it, rejecting unknown and duplicate fields.
func decodeChart(t *testing.T, release, values string) (m manifests) {
	t.Helper()
	text, err := render(release, values)
	must(t, err)
	decoder := serializer.NewCodecFactory(scheme.Scheme, serializer.EnableStrict).UniversalDeserializer()
	for document := range strings.SplitSeq(text, "\n---\n") {
		object, _, err := decoder.Decode([]byte(document), nil, nil)
		if err != nil {
			t.Fatalf("%v in:\n%s", err, document)
		}
		switch o := object.(type) {
		case *appsv1.StatefulSet:
			m.set = o
		case *policyv1.PodDisruptionBudget:
			m.budget = o
		case *corev1.Service:
			if o.Spec.ClusterIP == corev1.ClusterIPNone {
				m.headless = o
			} else {
				m.service = o
			}
		default:
			t.Fatalf("unexpected object %T", o)
		}
	}
	return m
}

func TestManifestsAreUpToDate(t *testing.T) {
	for name, members := range map[string]int{"single.yaml": 1, "cluster.yaml": 3} {
		values := fmt.Sprintf("members: %d", members)
		decodeChart(t, releaseName, values)
		want, err := render(releaseName, values)
		must(t, err)
		want = fmt.Sprintf("# Generated from docs/deploy/helm/distlock with members=%d. Before you apply a copy, set the image\n"+
			"# and create the Secret distlock-peers, as docs/kubernetes.md describes.\n%s", members, want)
		file := filepath.Join(repository, "docs/deploy/kubernetes", name)
		if *rewrite {
			must(t, os.WriteFile(file, []byte(want), 0o644))
		}
		if got, err := os.ReadFile(file); string(got) != want {
			t.Errorf("%s is stale (%v): run go test -run %s -rewrite", name, err, t.Name())
		}
	}
}

// TestUnsimulatedFields checks the fields that the life cycle tests do not act on.
func TestUnsimulatedFields(t *testing.T) {
	m := decodeChart(t, "locks", "")
	pod, labels := m.set.Spec.Template.Spec, m.set.Spec.Template.Labels
	container := pod.Containers[0].SecurityContext
	spread := pod.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0]
	for _, selector := range []map[string]string{
		m.set.Spec.Selector.MatchLabels, m.service.Spec.Selector, m.headless.Spec.Selector, m.budget.Spec.Selector.MatchLabels, spread.LabelSelector.MatchLabels,
	} {
		if !maps.Equal(selector, labels) || selector["app.kubernetes.io/instance"] != "locks" {
			t.Errorf("selector %v does not select the release's pods, %v", selector, labels)
		}
	}
	check(t, map[string]bool{
		"pods start without waiting for readiness": m.set.Spec.PodManagementPolicy == appsv1.ParallelPodManagement,
		"peers resolve before they are ready":      m.headless.Spec.PublishNotReadyAddresses,
		"clients reach only ready pods":            !m.service.Spec.PublishNotReadyAddresses,
		"claims outlive their pods":                m.set.Spec.PersistentVolumeClaimRetentionPolicy == nil,
		"evictions keep a majority":                m.budget.Spec.MaxUnavailable.IntValue() == 1,
		"each member has its own node":             spread.TopologyKey == corev1.LabelHostname,
		"Services add no variables":                !*pod.EnableServiceLinks,
		"pods have no API token":                   !*pod.AutomountServiceAccountToken,
		"pods meet the restricted standard": *pod.SecurityContext.RunAsNonRoot && pod.SecurityContext.SeccompProfile.Type == corev1.SeccompProfileTypeRuntimeDefault &&
			!*container.AllowPrivilegeEscalation && slices.Equal(container.Capabilities.Drop, []corev1.Capability{"ALL"}),
	})
}

func TestValuesReachTheManifests(t *testing.T) {
	m := decodeChart(t, "locks", `
image: example.org/distlock:1.0
imagePullSecrets: [registry]
members: 5
peerSecret: certificates
settings: {max-leases: 5000000, max-ttl: 1h, run-async: true, http-host: [a.example.org, b.example.org]}
storage: {size: 10Gi, className: fast}
resources: {limits: {memory: 1Gi}}
antiAffinity: preferred
nodeSelector: {disk: ssd}
tolerations: [{key: locks, operator: Exists}]`)
	pod, claim := m.set.Spec.Template.Spec, m.set.Spec.VolumeClaimTemplates[0].Spec
	container, spread := pod.Containers[0], pod.Affinity.PodAntiAffinity
	args := strings.Join(container.Args, " ")
	check(t, map[string]bool{
		"image":        container.Image == "example.org/distlock:1.0" && pod.ImagePullSecrets[0].Name == "registry",
		"members":      *m.set.Spec.Replicas == 5 && strings.Contains(args, ",locks-4=locks-4.locks-members."),
		"peerSecret":   pod.Volumes[0].Secret.SecretName == "certificates",
		"settings":     strings.HasSuffix(args, " --http-host=a.example.org,b.example.org --max-leases=5000000 --max-ttl=1h --run-async=true"),
		"storage":      claim.Resources.Requests.Storage().String() == "10Gi" && *claim.StorageClassName == "fast",
		"resources":    container.Resources.Limits.Memory().String() == "1Gi",
		"antiAffinity": spread.RequiredDuringSchedulingIgnoredDuringExecution == nil && len(spread.PreferredDuringSchedulingIgnoredDuringExecution) == 2,
		"placement":    pod.NodeSelector["disk"] == "ssd" && pod.Tolerations[0].Key == "locks",
	})
}

func check(t *testing.T, conditions map[string]bool) {
	t.Helper()
	for name, holds := range conditions {
		if !holds {
			t.Errorf("failed: %s", name)
		}
	}
}

func TestMistakesAreRejected(t *testing.T) {
	for _, c := range []struct{ release, values, want string }{
		{"locks", "members: 2", "'/members': value must be one of 1, 3, 5"},
		{"locks", "replicas: 3", "'replicas' not allowed"},
		{"locks", `join: "false"`, "'/join': got string, want boolean"},
		{"locks", "settings: {in-memory: true}", "settings.in-memory conflicts"},
		{"locks", "settings: {policy: /etc/distlock/files/policy.yaml}", "set filesSecret"},
		{"locks", "settings: {tls-client-auth: require}", "rejects the kubelet's probes"},
		{"locks", "settings: {tls-cert: server.crt}", "set settings.tls-client-ca"},
		{"my.locks", "", "the release name cannot name a Service"},
	} {
		if _, err := render(c.release, c.values); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("release %s with %q: got %v, want %q", c.release, c.values, err, c.want)
		}
	}
}
