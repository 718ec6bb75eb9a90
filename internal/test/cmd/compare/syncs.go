package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// syncHistogram holds the cumulative buckets of distlock_fsync_seconds, in ascending order.
type syncHistogram []syncBucket

type syncBucket struct{ seconds, count float64 }

func fetchSyncHistogram(ctx context.Context, address string) (syncHistogram, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	return parseSyncHistogram(string(text))
}

func parseSyncHistogram(metrics string) (syncHistogram, error) {
	var h syncHistogram
	for line := range strings.Lines(metrics) {
		var b syncBucket
		if _, err := fmt.Sscanf(line, `distlock_fsync_seconds_bucket{le="%g"} %g`, &b.seconds, &b.count); err == nil {
			h = append(h, b)
		}
	}
	if len(h) == 0 {
		return nil, errors.New("the server's metrics lack distlock_fsync_seconds")
	}
	return h, nil
}

// slowestSince returns the bounds of the highest bucket that has gained a sync, or "" if none has.
func (h syncHistogram) slowestSince(before syncHistogram) (bounds string) {
	var lowerBound, fasterSyncs float64
	for i, b := range h {
		syncs := b.count - before[i].count
		if syncs > fasterSyncs {
			bounds = fmt.Sprintf("%.1f to %.1f ms", lowerBound*1000, b.seconds*1000)
		}
		lowerBound, fasterSyncs = b.seconds, syncs
	}
	return bounds
}
