package mcpserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// filePrefix starts the name of every file lock.
const filePrefix = "file:"

// Paths maps file paths to lock names.
type Paths struct {
	dir     string   // the working directory, or "" if it is unknown
	roots   []string // the directories that the host offers
	project string
}

// NewPaths returns the mapping for a session in the absolute directory dir. A file's lock is named
// after its absolute path. If project is set, it replaces the path of the file's repository, which
// is the nearest directory above the file that contains .git.
func NewPaths(dir, project string) Paths {
	if dir != "" {
		dir = resolveLinks(filepath.Clean(dir))
	}
	return Paths{dir: dir, project: project}
}

// lockName returns the name of a path's lock, and the file's information, or nil for a new file.
func (p Paths) lockName(given string) (string, fs.FileInfo, error) {
	file, err := p.resolve(given)
	if err != nil {
		return "", nil, err
	}
	info, err := os.Stat(file)
	switch {
	case err == nil:
	case p.isMistake(given):
		return "", nil, fmt.Errorf("%s does not exist, and is not a plain path; "+
			"pass each file's path without ~, @, variables, globs, quotes or line numbers. "+
			"If that is really its name, create it with a shell command first", quote(given))
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission):
		return "", nil, fmt.Errorf("%s cannot name a file (%w); check the path", quote(given), errors.Unwrap(err))
	}
	return p.nameOf(file), info, nil
}

// isMistake reports whether a path that names nothing is clearly not meant for a new file.
func (p Paths) isMistake(given string) bool {
	first, _, _ := strings.Cut(filepath.ToSlash(given), "/")
	if strings.HasPrefix(first, "@") { // a mention, unless it is a directory such as @types
		if dir, err := p.resolve(first); err != nil || !exists(dir) {
			return true
		}
	}
	foreignSeparator := strings.Contains(filepath.ToSlash(given), `\`)
	return foreignSeparator || notPath.MatchString(strings.TrimPrefix(given, `\\?\`))
}

// resolve returns a file's absolute path without symbolic links.
func (p Paths) resolve(given string) (string, error) {
	file, err := nativePath(given)
	if err != nil {
		return "", err
	}
	file, err = nativePath(joinUncleaned(p.base(file), file))
	switch {
	case err != nil:
		return "", err
	case !filepath.IsAbs(file):
		return "", fmt.Errorf("cannot tell which directory %s is relative to; pass an absolute path", quote(given))
	case leavesLink(file):
		return "", fmt.Errorf(`%s is ambiguous, because ".." follows a symbolic link; pass a path without ".."`, quote(given))
	}
	return resolveLinks(filepath.Clean(file)), nil
}

func nativePath(file string) (string, error) {
	if runtime.GOOS == "windows" {
		return windowsPath(file)
	}
	return file, nil
}

// base returns the directory that a relative path starts from, or "" if that is ambiguous. The
// working directory counts only if the host offers no roots, or one that contains it.
func (p Paths) base(file string) string {
	if len(p.roots) == 0 || slices.Contains(p.roots, p.dir) {
		return p.dir
	}
	dirs, forNewFile := slices.Clone(p.roots), ""
	if slices.ContainsFunc(dirs, func(root string) bool { return strings.HasPrefix(p.dir, root+string(filepath.Separator)) }) {
		dirs, forNewFile = append(dirs, p.dir), p.dir
	} else if len(dirs) == 1 {
		return dirs[0]
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return !exists(joinUncleaned(dir, file)) })
	switch len(dirs) {
	case 0:
		return forNewFile
	case 1:
		return dirs[0]
	}
	return ""
}

func exists(file string) bool {
	_, err := os.Lstat(file)
	return err == nil
}

// nameOf returns the lock name of a resolved file.
func (p Paths) nameOf(file string) string { return filePrefix + p.projectPath(file) }

// projectPath replaces the path of an absolute file's repository with the project, if both exist.
func (p Paths) projectPath(file string) string {
	for root := file; p.project != "" && root != filepath.Dir(root); root = filepath.Dir(root) {
		if exists(filepath.Join(root, ".git")) {
			return path.Join(p.project, filepath.ToSlash(file[len(root):]))
		}
	}
	return filepath.ToSlash(file)
}

// joinUncleaned puts dir before a relative path. Unlike filepath.Join, it keeps "..".
func joinUncleaned(dir, file string) string {
	if dir == "" || filepath.IsAbs(file) {
		return file
	}
	return dir + string(filepath.Separator) + file
}

// leavesLink reports whether ".." follows a symbolic link. The kernel and a tool that cleans the
// path first then open different files.
func leavesLink(file string) bool {
	parts := strings.Split(filepath.ToSlash(file), "/")
	for i, part := range parts {
		if part != ".." {
			continue
		}
		if _, err := os.Readlink(filepath.Clean(strings.Join(parts[:i], "/"))); err == nil {
			return true
		}
	}
	return false
}

// resolveLinks resolves a path's symbolic links, even dangling ones, so that a file has the same
// lock before and after it is created.
func resolveLinks(file string) string {
	linksLeft := 255 // ends a loop
	var resolve func(string) string
	resolve = func(file string) string {
		if resolved, err := filepath.EvalSymlinks(file); err == nil {
			return resolved
		}
		dir, base := filepath.Split(strings.TrimRight(filepath.FromSlash(file), string(filepath.Separator))) // Dir would clean ".." away
		if dir == "" || base == "" {
			return file
		}
		dir = resolve(dir)
		target, err := os.Readlink(filepath.Join(dir, base))
		if err != nil || linksLeft == 0 {
			return filepath.Join(dir, base)
		}
		linksLeft--
		return resolve(joinUncleaned(dir, target))
	}
	return resolve(file)
}
