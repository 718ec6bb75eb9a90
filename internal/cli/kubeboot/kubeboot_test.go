package kubeboot

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// fakeAPI answers each GET with the next of its responses, and records all requests.
type fakeAPI struct {
	responses []string // a status code, a space and the body
	requests  []string
}

func (f *fakeAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Method == http.MethodPatch {
		var applied configMap
		err := json.NewDecoder(r.Body).Decode(&applied)
		f.requests = append(f.requests, fmt.Sprint(applied.Data, " immutable=", applied.Immutable))
		w.WriteString("{}")
		return w.Result(), err
	}
	f.requests = append(f.requests, r.URL.Path)
	fmt.Sscan(f.responses[0], &w.Code)
	w.Body.WriteString(f.responses[0][4:])
	f.responses = f.responses[1:]
	return w.Result(), nil
}

func TestRun(t *testing.T) {
	const (
		getMap = "/api/v1/namespaces/shop/configmaps/locks-bootstrap"
		getSet = "/apis/apps/v1/namespaces/shop/statefulsets/locks"
		allow  = "map[DISTLOCK_INITIAL_CLUSTER:a=a:1] immutable=false"
		forbid = "map[DISTLOCK_JOIN:locks:2] immutable=true"
		ready  = `200 {"status": {"readyReplicas": 1}}`
	)
	for _, c := range []struct {
		name, initialCluster string
		responses, want      []string
		wantErr              string
	}{
		{"new cluster", "a=a:1", []string{"404 {}", "404 {}", "200 {}", ready}, []string{getMap, allow, getSet, getSet, getSet, forbid}, ""},
		{"interrupted run", "a=a:1", []string{"200 {}", ready}, []string{getMap, allow, getSet, forbid}, ""},
		{"formed before", "a=a:1", []string{`200 {"immutable": true}`}, []string{getMap}, ""},
		{"join only", "", []string{"404 {}"}, []string{getMap, forbid}, ""},
		{"unreadable ConfigMap", "a=a:1", []string{`403 {"message": "forbidden"}`}, []string{getMap}, "status 403: forbidden"},
		{"unreadable StatefulSet", "a=a:1", []string{"404 {}", "503 down"}, []string{getMap, allow, getSet}, "status 503"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := &fakeAPI{responses: c.responses}
				api := &API{URL: "https://api.test", Namespace: "shop", Client: &http.Client{Transport: fake}, Token: func() ([]byte, error) { return nil, nil }}
				err := Run(t.Context(), api, Config{StatefulSet: "locks", ConfigMap: "locks-bootstrap", InitialCluster: c.initialCluster, Join: "locks:2"}, io.Discard)
				if (err != nil) != (c.wantErr != "") || !strings.Contains(fmt.Sprint(err), c.wantErr) {
					t.Errorf("error = %v, want %q", err, c.wantErr)
				}
				if !slices.Equal(fake.requests, c.want) {
					t.Errorf("requests = %q, want %q", fake.requests, c.want)
				}
			})
		})
	}
}
