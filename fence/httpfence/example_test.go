package httpfence_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/httpfence"
)

// A server keeps a document in memory. Bob holds the lock and writes it. Alice, the previous holder,
// writes late and is rejected.
func ExampleMiddleware() {
	// An in-memory document can use an in-memory guard. For a document in a store, leave Guard nil,
	// and pass the result of httpfence.FromContext to the store's guard.
	var document []byte // protected by the guard
	srv := httptest.NewServer(httpfence.Middleware{
		Guard:    new(fence.Memory),
		Resource: func(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/") },
	}.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		document = body
	})))
	defer srv.Close()

	put := func(pass fence.Pass, text string) error {
		req, err := http.NewRequest(http.MethodPut, srv.URL+"/document", strings.NewReader(text))
		if err != nil {
			return err
		}
		// httpfence.Transport does this for a *client.Lock, and stops sending once the lock is
		// known to be lost.
		httpfence.SetPass(req.Header, "document", pass)
		resp, err := srv.Client().Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return httpfence.ErrorFrom(resp)
	}

	// In a real program, these come from client.Lock.Pass.
	alice, bob := fence.Pass{Token: 7, Floor: 7}, fence.Pass{Token: 8, Floor: 8}
	fmt.Println("bob:", put(bob, "bob's"))
	fmt.Println("alice:", put(alice, "alice's"))
	fmt.Println(string(document))
	// Output:
	// bob: <nil>
	// alice: resource "document": token 7 is stale, the resource has seen 8
	// bob's
}
