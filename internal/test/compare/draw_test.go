package main

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/bench"
)

// TestPublish checks that docs/performance.md has markers for the table, that publishing is idempotent,
// and that the plot is well-formed XML.
func TestPublish(t *testing.T) {
	page, err := os.ReadFile("../../../docs/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	c := singleReport{About: "a test", Runs: []run{
		{Workers: 64, Durable: true, Results: []bench.Result{
			{What: "pair of bare echoes, unary", PerSecond: 1000},
			{What: "acquire+release, stream", PerSecond: 12345, OfEcho: 1.5, P50Micros: 263, P99Micros: 1234},
			{What: "Redis, fsync always", Peer: "redis://a:1", PerSecond: 20000, OfEcho: 20, OfDistlock: 1.62},
		}},
		{Workers: 64, Results: []bench.Result{{What: "Redis, no fsync", Peer: "redis://a:2", PerSecond: 54321, OfEcho: 54, OfDistlock: 4.4}}},
	}}
	dir := t.TempDir()
	shown := filepath.Join(dir, "performance.md")
	if err := os.WriteFile(shown, page, 0o600); err != nil {
		t.Fatal(err)
	}
	var first string
	for range 2 {
		if err := publish(c, dir); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(shown)
		if err != nil {
			t.Fatal(err)
		}
		if first == "" {
			first = string(text)
		}
		if string(text) != first {
			t.Error("publishing again changed the page")
		}
	}
	for _, row := range []string{
		"| 64 | distlock | 12,345 |  | 1.50x | 0.26 ms | 1.23 ms |\n",
		"| 64 | Redis, fsync always | 20,000 | 1.62x |",
		"| 64 | Redis, in memory | 54,321 | 4.40x |",
	} {
		if strings.Count(first, row) != 1 {
			t.Errorf("the page does not contain %q exactly once", row)
		}
	}
	drawn, err := os.Open(filepath.Join(dir, "comparison.svg"))
	if err != nil {
		t.Fatal(err)
	}
	defer drawn.Close()
	said := ""
	for d := xml.NewDecoder(drawn); ; {
		part, err := d.Token()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if chars, ok := part.(xml.CharData); ok {
			said += string(chars)
		}
	}
	if !strings.Contains(said, "Redis, in memory") || !strings.Contains(said, "54,321/s") || strings.Contains(said, "bare") {
		t.Errorf("unexpected text in the plot: %s", said)
	}
}
