package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/userfile"
)

// reloaded is something that is read from files, and again when they change.
// Once Run has begun, it belongs to its own goroutine, see attend: a file
// system that hangs holds up nothing else.
type reloaded struct {
	name  string // for metrics and the audit
	what  string // for messages, in the plural
	files []string
	read  func() error // keeps what it has read, or changes nothing
	seen  []version
	wrong error // what was wrong with the files when they were last read

	asked chan look
	late  atomic.Bool // it has been told that the reading under way hangs
}

// look asks for the files to be read.
type look struct {
	always bool // also if they have not changed
	done   chan struct{}
}

// load reads the files.
func (r *reloaded) load() error {
	r.seen = r.versions() // first: what changes meanwhile is read again
	r.wrong = r.read()
	return r.wrong
}

// version tells one version of a file from another. A time of change would not: copies may
// keep it.
type version struct {
	mode    fs.FileMode
	content [sha256.Size]byte // zero for a file that cannot be read
}

func (r *reloaded) versions() (list []version) {
	for _, file := range r.files {
		var v version
		if info, err := os.Stat(file); err == nil {
			v.mode = info.Mode()
		}
		if text, err := userfile.Read(file); err == nil {
			v.content = sha256.Sum256(text)
		}
		list = append(list, v)
	}
	return list
}

// changed reports whether a file is another than when it was last read, or
// found to be wrong.
func (r *reloaded) changed() bool { return !slices.Equal(r.seen, r.versions()) }

// Reload reads anew what can change while the server runs. A file that is wrong
// changes nothing but the log. Any goroutine may call it while Run runs.
func (s *Server) Reload() {
	if len(s.reloaded) == 0 {
		s.cfg.Logger.Info("there is nothing to reload")
	}
	s.readFiles(context.Background(), true)
	if err := s.access.audit.Reopen(); err != nil {
		s.cfg.Logger.Error("the audit goes on in the file that it has open", zap.Error(err))
	}
}

// readWithin is how long files are waited for.
const readWithin = 5 * time.Second

var errLate = errors.New("the files cannot be read in time: does their file system hang?")

// readFiles has all files looked at, and waits until that is done, but not for
// one that hangs.
func (s *Server) readFiles(ctx context.Context, always bool) {
	ctx, cancel := clockwork.WithTimeout(ctx, s.cfg.Clock, readWithin)
	defer cancel()
	var group sync.WaitGroup
	for _, r := range s.reloaded {
		group.Go(func() {
			l := look{always, make(chan struct{})}
			select {
			case r.asked <- l:
				select {
				case <-l.done:
					return
				case <-ctx.Done():
				}
			case <-ctx.Done():
			}
			if errors.Is(ctx.Err(), context.DeadlineExceeded) && (!r.late.Swap(true) || always) {
				s.reportReload(r, errLate)
			}
		})
	}
	group.Wait()
}

// serveReloads reads the files of r when it is asked, until ctx ends.
func (s *Server) serveReloads(ctx context.Context, r *reloaded) {
	for {
		select {
		case <-ctx.Done():
			return
		case l := <-r.asked:
			late := r.late.Swap(false) // and told so: then it is told that they can be read again
			s.reload(r, l.always || late)
			close(l.done)
		}
	}
}

// reload reads files that have changed, or were wrong: time may have mended
// that, or another file. What is still wrong in the same way is not told again.
func (s *Server) reload(r *reloaded, always bool) {
	before, news := r.wrong, always || r.changed()
	if !news && before == nil {
		return
	}
	err := r.load()
	if news || err == nil || err.Error() != before.Error() {
		s.reportReload(r, err)
	}
}

// reportReload records the result of a reload in the log, the metrics and the audit.
func (s *Server) reportReload(r *reloaded, err error) {
	if err != nil {
		s.cfg.Logger.Error("files are wrong: the server goes on with what they said before", zap.String("what", r.what), zap.Error(err))
	} else {
		s.cfg.Logger.Info("files are loaded", zap.String("what", r.what))
	}
	if s.metrics != nil {
		s.metrics.Reloaded(r.name, err)
	}
	s.access.recordReload(r.name, err)
}

// betweenLooks is how often the files are looked at.
const betweenLooks = 10 * time.Second

// pollFiles reads files that have changed, and warns of certificates that end
// soon, until ctx ends.
func (s *Server) pollFiles(ctx context.Context) {
	next := s.cfg.Clock.NewTicker(betweenLooks)
	defer next.Stop()
	for {
		s.readFiles(ctx, false)
		s.warnOfExpiry()
		select {
		case <-ctx.Done():
			return
		case <-next.Chan():
		}
	}
}
