// Package exampletest runs the manual's examples, in any language, as a reader would: as printed, on the production
// guide's server, against a busy lock and against a lock that is broken midway.
package exampletest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Blocks returns the code blocks of a page, such as docs/python.md, whose opening fence is followed by exactly info.
// They have no final newline.
func Blocks(t *testing.T, page, info string) []string {
	t.Helper()
	dir, err := os.Getwd()
	check(t, err)
	repository := dir[:strings.LastIndex(dir, "internal/test/suite")]
	content, err := os.ReadFile(filepath.Join(repository, page))
	check(t, err)
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```"+regexp.QuoteMeta(info)+"\n(.*?)\n```").FindAllStringSubmatch(string(content), -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

// Block returns the first of the Blocks that contains text.
func Block(t *testing.T, page, info, text string) string {
	t.Helper()
	for _, block := range Blocks(t, page, info) {
		if strings.Contains(block, text) {
			return block
		}
	}
	t.Fatalf("%s has no %s block with %q", page, info, text)
	return ""
}
