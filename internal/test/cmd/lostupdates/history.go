package main

import (
	"bytes"
	"encoding/json"
	"log"
	"sync"
)

// history collects the reports of one workload's clients. It is safe for concurrent use.
type history struct {
	mu     sync.Mutex
	latest hold   // the most recent grant
	holds  []hold // finished holds
}

func (h *history) add(report hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if report.Acquired >= h.latest.Acquired {
		h.latest = report
	}
	if report.Finished != 0 {
		h.holds = append(h.holds, report)
	}
}

// holder returns the client with the most recent grant, and whether it is still working.
func (h *history) holder() (client int, held bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.latest.Client, h.latest.Acquired != 0 && h.latest.Finished == 0
}

// reportWriter parses a client's output into a history.
type reportWriter struct {
	history *history
	pending []byte
}

func (w *reportWriter) Write(p []byte) (int, error) {
	w.pending = append(w.pending, p...)
	for {
		line, rest, complete := bytes.Cut(w.pending, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		var report hold
		if err := json.Unmarshal(line, &report); err != nil {
			log.Fatalf("invalid client report %q: %v", line, err) // skipping it could hide a lost update
		}
		w.history.add(report)
		w.pending = rest
	}
}
