package kubeboot

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"
)

// API is a minimal client of the Kubernetes API. client-go would double the size of the binary.
type API struct {
	URL, Namespace string
	Token          func() ([]byte, error) // called for each request, because the kubelet rotates tokens
	Client         *http.Client
}

const serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// InCluster returns a client that uses the pod's service account.
func InCluster() (*API, error) {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	if host == "" {
		return nil, errors.New("KUBERNETES_SERVICE_HOST is not set: run this command in a pod")
	}
	return newAPI(net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT")), serviceAccountDir)
}

// newAPI returns a client of the API server at address, with the service account's files in dir.
func newAPI(address, dir string) (*API, error) {
	namespace, err := os.ReadFile(filepath.Join(dir, "namespace"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("%s has no certificate: check the ConfigMap kube-root-ca.crt", filepath.Join(dir, "ca.crt"))
	}
	return &API{
		URL:       "https://" + address,
		Namespace: string(namespace),
		Token:     func() ([]byte, error) { return os.ReadFile(filepath.Join(dir, "token")) },
		Client:    &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

// statusError is a failure that the API server reported.
type statusError struct {
	code    int
	Message string
}

func (e *statusError) Error() string {
	return fmt.Sprintf("the Kubernetes API responded with status %d: %s", e.code, e.Message)
}

func isNotFound(err error) bool {
	status, ok := errors.AsType[*statusError](err)
	return ok && status.code == http.StatusNotFound
}

func (a *API) get(ctx context.Context, path string, result any) error {
	return a.call(ctx, http.MethodGet, path, nil, result)
}

// call sends a request, with patch as its body unless that is nil, and decodes the response into result.
func (a *API) call(ctx context.Context, method, path string, patch, result any) error {
	token, err := a.Token()
	if err != nil {
		return err
	}
	var body bytes.Buffer
	if patch != nil {
		if err := json.NewEncoder(&body).Encode(patch); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, a.URL+path, &body)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+string(token))
	request.Header.Set("Content-Type", "application/apply-patch+yaml")
	response, err := a.Client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		failure := &statusError{code: response.StatusCode}
		json.NewDecoder(response.Body).Decode(failure) // a proxy's response may have no message
		return failure
	}
	return json.NewDecoder(response.Body).Decode(result)
}
