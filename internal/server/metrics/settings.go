package metrics

import "github.com/prometheus/client_golang/prometheus"

// ExportDifferingSettings adds the metric of a cluster member that counts the settings on which the
// members disagree. Call it at most once. count is called at every scrape.
func (m *Metrics) ExportDifferingSettings(count func() int64) {
	opts := prometheus.GaugeOpts{Name: "distlock_differing_settings", Help: "Settings and files that should be equal on all members but are not."}
	m.registry.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return float64(count()) }))
}
