package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica"
)

const defaultDataDir = "distlock-data"

// dataDirOf is the data directory of a server that was told of none: so that
// several, on ports of their own, can be started in one directory, and each
// finds its data again. It is base if the server on that port took base first,
// or nobody has so far; otherwise base-PORT. It makes and marks base if it
// takes it.
func dataDirOf(base string, port int) (string, error) {
	own := fmt.Sprintf("%s-%d", base, port)
	switch taken, err := claimedPort(base); {
	case err == nil && taken == port:
		return base, nil
	case exists(own):
		return own, nil
	case err != nil:
		return "", err
	case taken >= 0:
		return own, nil
	}
	if used, err := replica.InUse(base); err != nil || used { // by a server that was told of it
		return own, err
	}
	if err := os.MkdirAll(base, 0o700); err != nil {
		return "", err
	}
	if err := claimDir(base, port); err != nil {
		return "", err
	}
	taken, err := claimedPort(base)
	if err != nil || taken == port {
		return base, err
	}
	return own, nil // another was faster
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// claimedPort is the port of the server that took the directory; -1 for none.
func claimedPort(dir string) (int, error) {
	file := filepath.Join(dir, replica.PortFile)
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return -1, nil
	}
	if err != nil {
		return 0, err
	}
	line, whole := strings.CutSuffix(string(text), "\n") // half a port is another port
	port, err := strconv.ParseUint(strings.TrimSpace(line), 10, 16)
	if err != nil || !whole {
		return 0, fmt.Errorf("%s must have the port of the server whose data it is, in a whole line: write that into it, or give --data-dir", file)
	}
	return int(port), nil
}

// claimDir marks the directory as that port's, unless it is another's. The mark
// appears with its content, or not at all.
func claimDir(dir string, port int) error {
	f, err := os.CreateTemp(dir, replica.PortFile+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = fmt.Fprintln(f, port)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), filepath.Join(dir, replica.PortFile)); !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

// chooseDataDir sets the data directory if none is configured.
func (s *Server) chooseDataDir() (err error) {
	if s.cfg.DataDir != "" {
		if filepath.Clean(s.cfg.DataDir) == defaultDataDir && !exists(defaultDataDir) {
			// Claim the default directory, so that a server on another port does not use it.
			if err = os.MkdirAll(defaultDataDir, 0o700); err == nil {
				err = claimDir(defaultDataDir, s.cfg.Port)
			}
		}
		return err
	}
	if s.cfg.DataDir, err = dataDirOf(defaultDataDir, s.cfg.Port); err != nil {
		return fmt.Errorf("data directory %s: %w", defaultDataDir, err)
	}
	if s.cfg.DataDir != defaultDataDir && !exists(s.cfg.DataDir) {
		s.cfg.Logger.Warn("a data directory is made for this port, as a server on another port has the usual one; --data-dir chooses",
			zap.String("dataDir", s.cfg.DataDir), zap.String("usual", defaultDataDir))
	}
	return nil
}
