package pki

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/userfile"
)

// directory is where the files are. What is written is on the disk when a
// method returns.
//
// Two files cannot be replaced in one step. A crash between two steps leaves
// what was there, or a key without a certificate, or what is new; never a
// certificate whose key is another's. A temporary file that it leaves is
// replaced by the next command for the same file.
type directory struct {
	name string
	step func(op, file string) error // tests: called before each step; nil for none
}

func (d directory) path(file string) string { return filepath.Join(d.name, file) }

// there returns those files that are there.
func (d directory) there(files ...string) (found []string) {
	for _, file := range files {
		if _, err := os.Lstat(d.path(file)); err == nil {
			found = append(found, file)
		}
	}
	return found
}

// lock waits until this command is the only one that writes here.
func (d directory) lock() (unlock func(), err error) {
	f, err := os.Open(d.name)
	if err != nil {
		return nil, d.unreadable(err)
	}
	if err := flock(f); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s cannot be locked: %w", d.name, err)
	}
	return func() { f.Close() }, nil
}

// unreadable explains a failure to open the directory.
func (d directory) unreadable(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return wrong(ErrMissing, "%s is not there", d.name)
	}
	return fmt.Errorf("%s cannot be read: %w", d.name, cause(err))
}

// do is one step on the disk.
func (d directory) do(op, file string, step func() error) error {
	if d.step != nil {
		if err := d.step(op, file); err != nil {
			return fmt.Errorf("%s cannot be written: %w", d.path(file), err)
		}
	}
	if err := step(); err != nil {
		return fmt.Errorf("%s cannot be written: %w", d.path(file), cause(err))
	}
	return nil
}

// staged is the name of a file that is not in its place yet.
func staged(file string) string { return "." + file + ".new" }

// stage writes a file beside its place.
func (d directory) stage(file string, mode os.FileMode, text []byte) error {
	path := d.path(staged(file))
	err := d.do("create", file, func() error {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		return f.Close()
	})
	if err != nil {
		return err
	}
	return d.do("write", file, func() error {
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.Write(text)
		return errors.Join(err, f.Chmod(mode), f.Sync(), f.Close())
	})
}

// rename moves a file, and waits until that is on the disk.
func (d directory) rename(from, to string) error {
	if err := d.do("rename", to, func() error { return os.Rename(d.path(from), d.path(to)) }); err != nil {
		return err
	}
	return d.do("sync", to, func() error { return syncDir(d.name) })
}

// discard removes the files of an authority, or certificate and key, that are
// not in their place, after an error.
func (d directory) discard(base string) {
	os.Remove(d.path(staged(base + ".crt")))
	os.Remove(d.path(staged(base + ".key")))
}

const (
	keyMode  = 0o600
	certMode = 0o644
)

// stagePair writes a key and a certificate beside their places.
func (d directory) stagePair(base string, keyPEM, certPEM []byte) error {
	err := d.stage(base+".key", keyMode, keyPEM)
	if err == nil {
		err = d.stage(base+".crt", certMode, certPEM)
	}
	if err != nil {
		d.discard(base)
	}
	return err
}

// oldCert is the name of a certificate while its key is replaced.
func oldCert(base string) string { return "." + base + ".crt.old" }

// placePair puts a key and its certificate into their places. An old certificate
// goes before the old key, and the new one comes after the new key.
func (d directory) placePair(base string) error {
	err := d.place(base)
	d.discard(base)
	return err
}

func (d directory) place(base string) error {
	key, cert, old := base+".key", base+".crt", oldCert(base)
	renews := len(d.there(cert)) > 0
	if renews {
		if err := d.rename(cert, old); err != nil {
			os.Rename(d.path(old), d.path(cert)) // where only the sync failed
			return err
		}
	}
	if err := d.do("rename", key, func() error { return os.Rename(d.path(staged(key)), d.path(key)) }); err != nil {
		if renews {
			err = errors.Join(err, os.Rename(d.path(old), d.path(cert)))
		}
		return err
	}
	// From here on the key is the new one.
	err := d.do("sync", key, func() error { return syncDir(d.name) })
	if err == nil {
		err = d.rename(staged(cert), cert)
	}
	if err == nil {
		os.Remove(d.path(old))
	}
	return err
}

// writeBundle puts a new authority in the place of another. The bundle has the
// certificates of both, so that the key belongs to one of them all the time.
func (d directory) writeBundle(base string, keyPEM, bundle []byte) error {
	err := d.stagePair(base, keyPEM, bundle)
	for _, file := range []string{base + ".crt", base + ".key"} {
		if err == nil {
			err = d.rename(staged(file), file)
		}
	}
	d.discard(base)
	return err
}

// writeCert writes a certificate in the place of another of the same key.
func (d directory) writeCert(base string, certPEM []byte) error {
	err := d.stage(base+".crt", certMode, certPEM)
	if err == nil {
		err = d.rename(staged(base+".crt"), base+".crt")
	}
	d.discard(base)
	return err
}

// free returns a name for a file that makes way, which no file has.
func (d directory) free(file string, now time.Time) string {
	name := file + ".before-" + now.UTC().Format("20060102T150405Z")
	for n, first := 2, name; len(d.there(name)) > 0; n++ {
		name = fmt.Sprintf("%s-%d", first, n)
	}
	return name
}

// moveAside gives files other names, in this order, and returns these.
func (d directory) moveAside(files []string, now time.Time) (aside []string, err error) {
	for _, file := range files {
		to := d.free(file, now)
		if err := d.rename(file, to); err != nil {
			d.putBack(files, append(aside, d.path(to))) // the last one too, where only the sync failed
			return nil, err
		}
		aside = append(aside, d.path(to))
	}
	return aside, nil
}

// putBack undoes moveAside after an error.
func (d directory) putBack(files, aside []string) {
	for i, name := range aside {
		os.Rename(name, d.path(files[i]))
	}
}

// copyAside copies a key, and returns where to.
func (d directory) copyAside(file string, now time.Time) (string, error) {
	text, err := read(d.path(file), userfile.ReadSecret)
	if err != nil {
		return "", err
	}
	to, copied := d.free(file, now), file+".before" // one name, so that the next command finds what a crash left
	if err = d.stage(copied, keyMode, text); err == nil {
		err = d.rename(staged(copied), to)
	}
	if err != nil {
		os.Remove(d.path(staged(copied)))
	}
	return d.path(to), err
}

// certificates returns the certificates' files: the authorities first, then the
// server, then by name.
func (d directory) certificates() ([]string, error) {
	files, err := d.ending(".crt")
	rank := func(file string) int {
		at := slices.Index(reserved, strings.TrimSuffix(filepath.Base(file), ".crt"))
		if at < 0 {
			return len(reserved)
		}
		return at
	}
	slices.SortStableFunc(files, func(a, b string) int { return rank(a) - rank(b) })
	return files, err
}

// ending returns the files with an ending, by name.
func (d directory) ending(with string) (files []string, err error) {
	entries, err := os.ReadDir(d.name)
	if err != nil {
		return nil, d.unreadable(err)
	}
	for _, e := range entries {
		if name := e.Name(); strings.HasSuffix(name, with) && !strings.HasPrefix(name, ".") && !e.IsDir() {
			files = append(files, d.path(name))
		}
	}
	return files, nil
}

// signer is an authority: its certificate and key, and all that is trusted with
// it.
type signer struct {
	file   string
	cert   *x509.Certificate
	key    crypto.Signer
	bundle []*x509.Certificate
}

// authority reads an authority. Of several certificates it is the one that the
// key belongs to.
func (d directory) authority(base string) (*signer, error) {
	cert, key := base+".crt", base+".key"
	there := d.there(cert, key)
	switch {
	case len(there) == 0:
		return nil, wrong(ErrMissing, "%s is not there", d.path(cert))
	case len(there) == 1 && there[0] == key:
		return nil, wrong(ErrMissing, "%s is not there, but its key is: an earlier command was cut short", d.path(cert))
	case len(there) == 1:
		return nil, wrong(ErrNoKey, "%s is not there: sign where the authority's key is", d.path(key))
	}
	s := &signer{file: d.path(cert)}
	var err error
	if s.bundle, err = readCerts(s.file); err != nil {
		return nil, err
	}
	if s.key, err = readKey(d.path(key), userfile.ReadSecret); err != nil {
		return nil, err
	}
	for _, c := range s.bundle {
		if belongs(c, s.key) {
			if !c.IsCA {
				return nil, wrong(ErrBadFile, "%s is no authority's certificate", s.file)
			}
			s.cert = c
			return s, nil
		}
	}
	return nil, wrong(ErrMismatch, "%s and %s do not belong together", s.file, d.path(key))
}

// belongs reports whether a key is a certificate's.
func belongs(cert *x509.Certificate, key crypto.Signer) bool {
	public, ok := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(key.Public())
}

// read reads a file in one of the ways of package userfile.
func read(path string, how func(string) ([]byte, error)) ([]byte, error) {
	text, err := how(path)
	var file *fs.PathError
	if errors.As(err, &file) {
		return nil, fmt.Errorf("%s cannot be read: %w", path, file.Err)
	}
	return text, err
}

// readCerts returns the certificates of a file, at least one.
func readCerts(path string) ([]*x509.Certificate, error) {
	text, err := read(path, userfile.Read)
	if err != nil {
		return nil, err
	}
	return ParseCerts(path, text)
}

// ParseCerts returns the certificates in the text of a file, at least one. A text
// that is cut off or damaged is an error: some of them would be missing.
func ParseCerts(path string, text []byte) (certs []*x509.Certificate, err error) {
	text = userfile.Unmarked(text)
	blocks, read, private := bytes.Count(text, []byte("-----BEGIN ")), 0, false
	for len(text) > 0 {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			break
		}
		read++
		private = private || strings.HasSuffix(block.Type, "PRIVATE KEY")
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, wrong(ErrBadFile, "%s has a certificate that cannot be read: %v", path, err)
		}
		certs = append(certs, cert)
	}
	switch {
	case read < blocks:
		return nil, wrong(ErrBadFile, "%s is cut off or damaged: only %d of its %d parts can be read; copy it again", path, read, blocks)
	case len(certs) > 0:
		return certs, nil
	case private:
		return nil, wrong(ErrBadFile, "%s is a private key, not a certificate", path)
	}
	return nil, wrong(ErrBadFile, "%s has no certificate in PEM", path)
}

// readKey returns the private key of a file, which is read with how.
func readKey(path string, how func(string) ([]byte, error)) (crypto.Signer, error) {
	text, err := read(path, how)
	if err != nil {
		return nil, err
	}
	text = userfile.Unmarked(text)
	for {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			return nil, wrong(ErrBadFile, "%s has no private key in PEM", path)
		}
		var key any
		switch block.Type {
		case "PRIVATE KEY":
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		case "ENCRYPTED PRIVATE KEY":
			return nil, wrong(ErrBadFile, "%s is encrypted: decrypt it first", path)
		default: // EC PARAMETERS
			continue
		}
		signer, ok := key.(crypto.Signer)
		if err != nil || !ok {
			return nil, wrong(ErrBadFile, "%s has a private key that cannot be read", path)
		}
		return signer, nil
	}
}

func pemCert(der []byte) []byte { return encode("CERTIFICATE", der) }

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
