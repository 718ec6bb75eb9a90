package bench

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// usage is a server's resource use so far, as reported by its metrics.
type usage struct {
	cpu            float64 // seconds
	resident, heap float64 // bytes
	live           float64 // live heap bytes at the last garbage collection
	collections    float64 // garbage collections
	known          bool
}

// forceGC triggers a garbage collection in the server, if it serves pprof.
func (b *bench) forceGC(ctx context.Context) {
	at, err := url.Parse(b.Metrics)
	if b.Metrics == "" || err != nil {
		return
	}
	at.Path, at.RawQuery = "/debug/pprof/heap", "gc=1"
	b.get(ctx, at.String(), func(response io.Reader) { io.Copy(io.Discard, response) })
}

// get fetches a URL and passes the body to read. It returns an error unless the response is 200.
func (b *bench) get(ctx context.Context, address string, read func(io.Reader)) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	web := http.DefaultClient
	if b.tls != nil {
		web = &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: b.tls, DisableKeepAlives: true}}
	}
	resp, err := web.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s", address, resp.Status)
	}
	read(resp.Body)
	return nil
}

// checkMetrics makes sure that the metrics can be read before the load starts.
func (b *bench) checkMetrics(ctx context.Context) error {
	if b.Metrics == "" {
		return nil
	}
	if err := b.get(ctx, b.Metrics, func(io.Reader) {}); err != nil {
		return fmt.Errorf("--metrics: %w; give the URL of /metrics on the server's --metrics-address", err)
	}
	return nil
}

// heapPerItem returns the heap bytes used by each of n items created between empty and full.
// It returns 0 unless there was a garbage collection before empty and another after full,
// because live is meaningless otherwise.
func heapPerItem(n int, empty, full, settled usage) float64 {
	if n == 0 || empty.collections == 0 || settled.collections <= full.collections {
		return 0
	}
	return (settled.live - empty.live) / float64(n)
}

// serverUsage reads the server's usage. Values that the server does not report stay zero.
func (b *bench) serverUsage(ctx context.Context) (u usage) {
	if b.Metrics != "" {
		b.get(ctx, b.Metrics, u.read)
	}
	return u
}

func (u *usage) read(metrics io.Reader) {
	lines := bufio.NewScanner(metrics)
	for lines.Scan() {
		name, text, ok := strings.Cut(lines.Text(), " ")
		value, err := strconv.ParseFloat(text, 64)
		if !ok || err != nil {
			continue
		}
		switch name {
		case "process_cpu_seconds_total":
			u.cpu, u.known = value, true
		case "process_resident_memory_bytes":
			u.resident = value
		case "go_memstats_heap_alloc_bytes":
			u.heap = value
		case "go_gc_duration_seconds_count":
			u.collections = value
		case "go_gc_heap_live_bytes":
			u.live = value
		}
	}
}

func (r *Result) setUsage(before, after usage) {
	r.end = after
	if !before.known || !after.known {
		return
	}
	r.ServerCPUSeconds = after.cpu - before.cpu
	if r.Operations > 0 {
		r.ServerMicrosPerOperation = r.ServerCPUSeconds * 1e6 / float64(r.Operations)
	}
	r.ServerResidentBytes, r.ServerHeapBytes = int64(after.resident), int64(after.heap)
}
