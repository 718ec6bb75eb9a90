// Package gateway serves the API distlock.v1 as JSON over HTTP.
//
// It is a client of the gRPC server and has no rights of its own: each HTTP
// connection has its own connection to that server, in memory, on which the
// client is authenticated, judged and bounded like any other. Of a request's
// headers only the token goes on, and the cluster that it is for.
//
// A request arrives at a Port, passes the browser checks of Own, and reaches api,
// which decodes it (Unmarshal, fromQuery), makes the gRPC call on the connection's
// link, and encodes the response (Marshal) or the error (Fail). A room limits how many
// large bodies are buffered at once.
//
// The annotations in the .proto files say which call has which path, and the
// descriptors how its messages look: a new method with one answer needs no code
// here.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// method is a call of the API.
type method struct {
	protoreflect.MethodDescriptor
	verb, path string // of HTTP
	in, out    protoreflect.MessageType
}

func (m *method) fullName() string { return fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()) }

// methods lists the calls that have a path.
func methods() (list []*method) {
	services := pb.File_distlock_v1_distlock_proto.Services()
	for i := range services.Len() {
		all := services.Get(i).Methods()
		for i := range all.Len() {
			m := &method{MethodDescriptor: all.Get(i)}
			rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
			m.verb, m.path = http.MethodGet, rule.GetGet()
			if m.path == "" {
				m.verb, m.path = http.MethodPost, rule.GetPost()
			}
			if m.path == "" {
				continue
			}
			m.in, m.out = typeOf(m.Input()), typeOf(m.Output())
			list = append(list, m)
		}
	}
	return list
}

func typeOf(d protoreflect.MessageDescriptor) protoreflect.MessageType {
	t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		panic(err) // the package that has the descriptor has the type
	}
	return t
}

// api is the handler of the calls.
type api struct {
	methods map[string]*method // by path
	max     int64              // bytes of one request
	bodies  *room              // for requests that are not small
	answers *room              // for answers to reads, until they are known to be small
	clock   clockwork.Clock
	over    func() error
}

// New returns the handler of the API, for a Port. A request has at most max
// bytes. The clock says when silent streams show that they live. over is asked
// before each call: its error is the answer, and nothing was begun.
func New(max int, clock clockwork.Clock, over func() error) http.Handler {
	a := &api{over: over, methods: make(map[string]*method), max: int64(max), bodies: newRoom(), answers: newRoom(), clock: clock}
	for _, m := range methods() {
		a.methods[m.path] = m
	}
	return a
}

// ServeHTTP implements http.Handler.
func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m := a.methods[r.URL.Path]
	switch {
	case r.URL.Path == "/openapi.json":
		Page(func(w http.ResponseWriter, _ *http.Request) { write(w, http.StatusOK, document()) })(w, r)
	case m == nil:
		refuse(w, http.StatusNotFound, "path", "%.100q is no call: /openapi.json lists them", r.URL.Path)
	case r.Method != m.verb:
		w.Header().Set("Allow", m.verb)
		refuse(w, http.StatusMethodNotAllowed, "method", "must be %s, and is %.20s", m.verb, r.Method)
	default:
		if err := a.call(w, r, m); err != nil {
			Fail(w, err)
		}
	}
}

// Page is a handler for what can only be read.
func Page(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			refuse(w, http.StatusMethodNotAllowed, "method", "must be GET, and is %.20s", r.Method)
			return
		}
		next(w, r)
	}
}

// call makes a call and writes its answer. Its error is to be written.
func (a *api) call(w http.ResponseWriter, r *http.Request, m *method) error {
	req := m.in.New().Interface()
	if done, err := a.read(w, r, m, req); done || err != nil {
		return err
	}
	conn, err := linkOf(r)
	if err != nil {
		return err
	}
	ctx := calling(r)
	switch streamType(m) {
	case "":
	case eventStream:
		return a.watch(ctx, w, conn, m, req)
	default:
		return a.backup(ctx, w, conn, m, req)
	}
	if err := a.over(); err != nil {
		return err
	}
	leave := func() {}
	if m.verb == http.MethodGet {
		if leave, err = a.answers.enter(ctx); err != nil {
			return err
		}
		defer leave()
	}
	resp := m.out.New().Interface()
	var header metadata.MD
	if err := conn.Invoke(ctx, m.fullName(), req, resp, grpc.Header(&header)); err != nil {
		return err
	}
	for _, id := range header.Get(wire.ClusterKey) {
		w.Header().Set(wire.ClusterKey, id)
	}
	body := append(Marshal(resp), '\n')
	if len(body) <= small {
		leave()
	}
	begin(w, http.StatusOK, body)
	a.answers.write(w, body)
	return nil
}

// calling returns the context of a request's call. What is not printable is no
// token, and no cluster: then the server is shown one that it refuses.
func calling(r *http.Request) context.Context {
	said := make(metadata.MD)
	for name, wrong := range map[string]string{"authorization": "Bearer", wire.ClusterKey: "?"} {
		for _, v := range r.Header.Values(name) {
			if strings.ContainsFunc(v, func(c rune) bool { return c < ' ' || c > '~' }) {
				v = wrong
			}
			said.Append(name, v)
		}
	}
	return metadata.NewOutgoingContext(r.Context(), said)
}

// read reads the request of a call. done is true when it has been refused.
func (a *api) read(w http.ResponseWriter, r *http.Request, m *method, into proto.Message) (done bool, err error) {
	if m.verb == http.MethodGet {
		if r.ContentLength != 0 {
			return false, wrong("request", "must have no body: a GET has its arguments in the query")
		}
		err := fromQuery(r.URL.RawQuery, into)
		if last, ok := into.(*pb.WatchRequest); ok && r.Header.Get(lastEvent) != "" {
			// A browser's EventSource comes back with the address it had at first.
			seen, err := strconv.ParseUint(r.Header.Get(lastEvent), 10, 53)
			if err != nil {
				return false, wrong("from_revision", "the header Last-Event-ID must be a revision")
			}
			last.FromRevision = seen + 1
		}
		return false, err
	}
	switch kind, more, err := mime.ParseMediaType(r.Header.Get("Content-Type")); {
	case err != nil || kind != "application/json":
		refuse(w, http.StatusUnsupportedMediaType, "Content-Type", "must be application/json")
		return true, nil
	case more["charset"] != "" && !strings.EqualFold(more["charset"], "utf-8"):
		refuse(w, http.StatusUnsupportedMediaType, "Content-Type", "must be application/json in UTF-8")
		return true, nil
	case r.Header.Get("Content-Encoding") != "":
		refuse(w, http.StatusUnsupportedMediaType, "Content-Encoding", "must not be there: a body is taken as it is")
		return true, nil
	case r.URL.RawQuery != "":
		return false, wrong("request", "must have no query: a POST has its arguments in the body")
	case r.ContentLength > a.max && r.Header.Get("Expect") != "": // before the client sends it; others might not hear the answer
		a.tooLong(w)
		return true, nil
	}
	if r.ContentLength < 0 || r.ContentLength > small {
		leave, err := a.bodies.enter(r.Context())
		if err != nil {
			return false, err
		}
		defer leave()
	}
	control := http.NewResponseController(w)
	var body []byte
	var long *http.MaxBytesError
	a.bodies.hold(control.SetReadDeadline, func(next func()) {
		next()
		if body, err = io.ReadAll(http.MaxBytesReader(nil, r.Body, a.max)); errors.As(err, &long) {
			io.CopyN(io.Discard, r.Body, restRead) // who still sends may not hear the answer
		}
	})
	control.SetReadDeadline(time.Time{}) // a wait may take longer
	switch {
	case errors.As(err, &long):
		a.tooLong(w)
		return true, nil
	case err != nil:
		return false, wrong("request", "did not come whole")
	}
	return false, Unmarshal(r.Context(), body, into)
}

// restRead is how much of a request is read after it was found to be too long.
const restRead = 8 << 20

func (a *api) tooLong(w http.ResponseWriter) {
	refuse(w, http.StatusRequestEntityTooLarge, "request", "must be at most %d bytes", a.max)
}

// write writes a whole answer, of JSON, which is small.
func write(w http.ResponseWriter, status int, body []byte) {
	extend(w)
	begin(w, status, body)
	w.Write(body)
}

// begin writes what comes before an answer of JSON.
func begin(w http.ResponseWriter, status int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
}

// extend gives the client time to read something small.
func extend(w http.ResponseWriter) {
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(patience)) // of the network
}
