package main

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/cli/bench"
)

// TestPublish checks that the pages have markers for the tables, that publishing is idempotent,
// and that the plots are well-formed XML.
func TestPublish(t *testing.T) {
	c := singleReport{About: "a test", Runs: []run{
		{Workers: 64, Durable: true, Results: []bench.Result{
			{What: "pair of bare echoes, unary", PerSecond: 1000},
			{What: "acquire+release, stream", PerSecond: 12345, OfEcho: 1.5, P50Micros: 263, P99Micros: 1234},
			{What: "Redis, fsync always", Peer: "redis://a:1", PerSecond: 20000, OfEcho: 20, OfDistlock: 1.62},
		}},
		{Workers: 64, Results: []bench.Result{{What: "Redis, no fsync", Peer: "redis://a:2", PerSecond: 54321, OfEcho: 54, OfDistlock: 4.4}}},
	}}
	const ms = time.Millisecond
	clusters := clusterReport{About: "a test", Systems: []string{"distlock", "ZooKeeper"}, Rows: []row{
		{Title: "Fresh locks", Samples: [][]sample{
			{{3000, 1 * ms, 9 * ms}, {1000, 2 * ms, 7 * ms}, {1500, 6 * ms, 4 * ms}},
			{{4000, 1 * ms, 2 * ms}, {2000, 2 * ms, 4 * ms}},
		}},
		{Title: failoverTitle, Samples: [][]sample{{{P50: 300 * ms}}, {{P50: 1250 * ms}}}},
	}}
	faulty := faultReport{About: "a test", Systems: []string{"distlock", "etcd"}, Rows: []faultRow{{Title: "Z. Slow", ShowRecovery: true, Outcomes: []outcome{
		{Elections: 1, LongestGap: 400 * ms, HealthyP50: 2 * ms, P50: 3 * ms, Recovery: 4000 * ms},
		{Lost: 50, LongestGap: 20000 * ms, HealthyP50: 12 * ms, P50: never, Recovery: never},
	}}}}
	dir := t.TempDir()
	pages := []string{"performance.md", "dev/benchmarks.md"}
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join("../../../../docs", page))
		if err := errors.Join(err, os.MkdirAll(filepath.Join(dir, "dev"), 0o700), os.WriteFile(filepath.Join(dir, page), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	var first string
	for range 2 {
		if err := errors.Join(publish(c, dir), publish(clusters, dir), publish(faulty, dir)); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(publish(languageReport{}, dir), publish(arrivalReport{}, dir)); err != nil {
			t.Fatal(err)
		}
		var text []byte
		for _, page := range pages {
			part, err := os.ReadFile(filepath.Join(dir, page))
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, part...)
		}
		if first == "" {
			first = string(text)
		}
		if string(text) != first {
			t.Error("publishing again changed the page")
		}
	}
	for _, row := range []string{
		"](cluster.svg)\n",
		"| 64 | distlock | 12,345 |  | 1.50x | 0.26 ms | 1.23 ms |\n",
		"| 64 | Redis, fsync always | 20,000 | 1.62x |",
		"| 64 | Redis, in memory | 54,321 | 4.40x |",
		"| Fresh locks | distlock | 1,500 |  | 2.00 ms | 7.00 ms |\n|  | ZooKeeper | 3,000 | 2.00x | 1.50 ms | 3.00 ms |\n",
		"|  | ZooKeeper | | | 1.25 s | |\n",
		"| Z. Slow | distlock | 0 | 0.40 s | 1 | 3.0 ms (healthy 2.0 ms, recovered after 4 s) |\n",
		"|  | etcd | 50 | 20.00 s | 0 | not granted (healthy 12 ms, no recovery) |\n",
	} {
		if strings.Count(first, row) != 1 {
			t.Errorf("the page does not contain %q exactly once", row)
		}
	}
	said := plotText(t, filepath.Join(dir, "cluster.svg"))
	if !strings.Contains(said, "1,500/s") || !strings.Contains(said, "1.25 s") {
		t.Errorf("unexpected text in the cluster plot: %s", said)
	}
}

// plotText returns the text in an SVG file.
func plotText(t *testing.T, file string) string {
	drawn, err := os.Open(file)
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
	return said
}
