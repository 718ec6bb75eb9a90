package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const (
	// buildKit builds the distlock binary for the tests that import it.
	buildKit = "internal/test/kit/build/build.go"
	// consolePages are embedded in the binary, but run only in a browser, which no layer has.
	consolePages = "internal/server/console/pages/"
)

// inputs describes all that a layer builds or reads: its command, the Go version and the checksums of its files.
func (l layer) inputs() (string, error) {
	files, err := l.files()
	if err != nil {
		return "", err
	}
	var text strings.Builder
	fmt.Fprintln(&text, l.command, runtime.Version())
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil && !os.IsNotExist(err) { // git also lists deleted files
			return "", err
		}
		fmt.Fprintf(&text, "%x  %s\n", sha256.Sum256(content), name)
	}
	return text.String(), nil
}

// files returns the layer's sources and data, relative to the working directory.
func (l layer) files() ([]string, error) {
	files, err := goSources("-test", "./"+l.pkg)
	if err != nil {
		return nil, err
	}
	if slices.Contains(files, buildKit) {
		binary, err := goSources("./cmd/distlock")
		if err != nil {
			return nil, err
		}
		files = append(files, binary...)
	}
	list := []string{"ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", "go.mod", "go.sum", l.pkg + "/testdata"}
	data, err := output("", "git", append(list, l.reads...)...)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(append(files, strings.Split(data, "\x00")...), func(name string) bool {
		return name == "" || strings.HasPrefix(name, consolePages) || strings.HasSuffix(name, ".md")
	})
	slices.Sort(files)
	return slices.Compact(files), nil
}

// goSources returns the files of this module that Go compiles or embeds for some packages.
func goSources(args ...string) (files []string, err error) {
	const format = `{{if and .Module .Module.Main}}` +
		`{{range .GoFiles}}{{printf "%s\t%s\n" $.Dir .}}{{end}}` +
		`{{range .SFiles}}{{printf "%s\t%s\n" $.Dir .}}{{end}}` +
		`{{range .EmbedFiles}}{{printf "%s\t%s\n" $.Dir .}}{{end}}{{end}}`
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	list, err := output("", "go", append([]string{"list", "-deps", "-tags=full,upgrade", "-f", format}, args...)...)
	if err != nil {
		return nil, err
	}
	for line := range strings.SplitSeq(list, "\n") {
		dir, name, _ := strings.Cut(line, "\t")
		if filepath.IsAbs(name) { // a test's generated main file
			continue
		}
		relative, err := filepath.Rel(root, filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		files = append(files, filepath.ToSlash(relative))
	}
	return files, nil
}
