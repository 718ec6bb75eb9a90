//go:build examples && linux

package web

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
)

// httpClient gives each request its own connection, so that it never retries.
var httpClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: hangTimeout}

// request is an HTTP request that runs in the background.
type request struct {
	id, path, lock string
	isStream       bool
	disconnect     func()

	working  chan struct{} // closed once its work or stream has begun
	finished chan struct{} // closed to let its work end
	done     chan struct{} // closed once the fields below are set

	status int // 0 without an answer
	body   []byte
	err    error
}

func (d *driver) newID() string { return strconv.FormatInt(d.lastID.Add(1), 10) }

func (d *driver) deposit(in *instance, name string) *request {
	id := d.newID()
	return d.send(in, &request{id: id, lock: "accounts/" + name, path: "/accounts/" + name + "/deposits/" + id})
}

func (d *driver) job(in *instance, name string) *request {
	id := d.newID()
	return d.send(in, &request{id: id, lock: "jobs/" + name, path: d.prefix + "/jobs/" + name + "/" + id})
}

func (d *driver) slot(in *instance) *request {
	id := d.newID()
	return d.send(in, &request{id: id, lock: "slots", path: d.prefix + "/slots/" + id})
}

func (d *driver) stream(in *instance, name string) *request {
	return d.send(in, &request{id: d.newID(), lock: "jobs/" + name, path: d.prefix + "/streams/" + name, isStream: true})
}

func (d *driver) post(in *instance, path string) *request {
	return d.send(in, &request{id: d.newID(), path: d.prefix + path})
}

func (d *driver) send(in *instance, r *request) *request {
	ctx, cancel := context.WithCancel(d.t.Context())
	r.disconnect = cancel
	r.working, r.finished, r.done = make(chan struct{}), make(chan struct{}), make(chan struct{})
	d.requests.Store(r.id, r)
	go func() {
		defer close(r.done)
		defer cancel()
		r.err = r.run(ctx, "http://"+in.address()+r.path)
	}()
	return r
}

func (r *request) run(ctx context.Context, url string) error {
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return err
	}
	response, err := httpClient.Do(post)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	r.status = response.StatusCode
	if r.isStream && r.status == http.StatusOK {
		if _, err := io.CopyN(io.Discard, response.Body, 1); err != nil {
			return err
		}
		close(r.working)
	}
	r.body, err = io.ReadAll(response.Body)
	return err
}

// finish lets the request's work end, even if it has not begun yet.
func (r *request) finish() *request {
	close(r.finished)
	return r
}

// leave disconnects a request, which must still be running.
func (d *driver) leave(r *request) {
	d.t.Helper()
	if isClosed(r.done) {
		d.t.Fatalf("%s ended before its caller could leave: status %d, error %v", r.path, r.status, r.err)
	}
	r.disconnect()
	<-r.done
}

// expect waits for the answer, which must have one of the statuses.
func (d *driver) expect(r *request, statuses ...int) *request {
	d.t.Helper()
	d.await("an answer to "+r.path, func() bool { return isClosed(r.done) })
	if !slices.Contains(statuses, r.status) {
		d.t.Fatalf("%s: status %d, want one of %d; error %v, body %q", r.path, r.status, statuses, r.err, r.body)
	}
	return r
}

func (d *driver) awaitWorking(r *request) *request {
	d.t.Helper()
	d.await(r.path+" to begin its work", func() bool { return isClosed(r.working) || isClosed(r.done) })
	if !isClosed(r.working) {
		d.t.Fatalf("%s did no work: status %d, error %v, body %q", r.path, r.status, r.err, r.body)
	}
	return r
}
