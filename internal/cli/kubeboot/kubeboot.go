// Package kubeboot lets the pods of a StatefulSet form a cluster only once. It is the Helm chart's
// bootstrap Job, and maintains the ConfigMap from which the servers read their environment:
//
//	no ConfigMap                 the pods cannot start
//	DISTLOCK_INITIAL_CLUSTER     empty volumes form a cluster
//	DISTLOCK_JOIN, immutable     empty volumes only join; set as soon as a pod is ready
//
// The ConfigMap is not part of the release, so it outlives upgrades, rollbacks, uninstallation and
// the volumes. It does not defend against the deletion of the ConfigMap or its namespace.
package kubeboot

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"
)

// Config describes one release.
type Config struct {
	StatefulSet, ConfigMap string
	// InitialCluster and Join are values for the server's flags. If InitialCluster is empty, the
	// pods never form a cluster.
	InitialCluster, Join string
}

const pollInterval = 500 * time.Millisecond

type configMap struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   map[string]any    `json:"metadata"`
	Data       map[string]string `json:"data"`
	Immutable  bool              `json:"immutable"`
}

// Run brings the ConfigMap into its final state, and reports each step to log. It is safe to repeat
// after an error, and to run concurrently, because the API server rejects changes to that state.
func Run(ctx context.Context, api *API, cfg Config, log io.Writer) error {
	var current configMap
	err := api.get(ctx, api.configMapPath(cfg.ConfigMap), &current)
	if err != nil && !isNotFound(err) {
		return err
	}
	if !current.Immutable {
		if err := formCluster(ctx, api, cfg, log); err != nil {
			return err
		}
		if err := api.applyConfigMap(ctx, cfg.ConfigMap, map[string]string{"DISTLOCK_JOIN": cfg.Join}, true); err != nil {
			return err
		}
	}
	fmt.Fprintf(log, "ConfigMap %s prevents a new cluster: pods with empty volumes wait to join the existing one\n", cfg.ConfigMap)
	return nil
}

// formCluster lets the pods form a cluster, and waits until one of them is ready.
func formCluster(ctx context.Context, api *API, cfg Config, log io.Writer) error {
	if cfg.InitialCluster == "" {
		return nil
	}
	if err := api.applyConfigMap(ctx, cfg.ConfigMap, map[string]string{"DISTLOCK_INITIAL_CLUSTER": cfg.InitialCluster}, false); err != nil {
		return err
	}
	fmt.Fprintf(log, "waiting for the pods of StatefulSet %s to form a cluster\n", cfg.StatefulSet)
	for {
		var set struct{ Status struct{ ReadyReplicas int } }
		err := api.get(ctx, "/apis/apps/v1/namespaces/"+api.Namespace+"/statefulsets/"+cfg.StatefulSet, &set)
		if err != nil && !isNotFound(err) { // the Job may be created first
			return err
		}
		if set.Status.ReadyReplicas > 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

func (a *API) configMapPath(name string) string {
	return "/api/v1/namespaces/" + a.Namespace + "/configmaps/" + name
}

// applyConfigMap creates a ConfigMap or replaces its data. It uses server-side apply, because a Role
// cannot restrict a POST to one name. It sets no labels, because Argo CD would prune it by them.
func (a *API) applyConfigMap(ctx context.Context, name string, data map[string]string, immutable bool) error {
	object := configMap{APIVersion: "v1", Kind: "ConfigMap", Metadata: map[string]any{"name": name}, Data: data, Immutable: immutable}
	return a.call(ctx, http.MethodPatch, a.configMapPath(name)+"?fieldManager=distlock&force=true", object, new(configMap))
}
