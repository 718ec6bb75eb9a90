package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// clusterReport holds the results of the cluster comparison.
type clusterReport struct {
	About   string   `json:"about"` // the machine, the setup and the versions
	Systems []string `json:"systems"`
	Rows    []row    `json:"rows"`
}

// row is one measurement of all systems.
type row struct {
	Title   string     `json:"title"`
	Samples [][]sample `json:"samples"` // by system, then by round; empty for a system that was not measured

	kind     string // its name in -measure
	workload workload
}

const failoverTitle = "Failover after kill -9"

func (r row) isFailover() bool { return r.Title == failoverTitle }

// medians returns the median of each figure over a system's rounds.
func (r row) medians(system int) sample {
	var rates []float64
	var p50s, p99s []time.Duration
	for _, s := range r.Samples[system] {
		rates, p50s, p99s = append(rates, s.PerSecond), append(p50s, s.P50), append(p99s, s.P99)
	}
	return sample{median(rates), median(p50s), median(p99s)}
}

func median[T float64 | time.Duration](values []T) T {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func (r row) format(s sample) string {
	if r.isFailover() {
		return seconds(s.P50)
	}
	return english.Sprintf("%.0f/s, p50 %s, p99 %s", s.PerSecond, millis(s.P50.Microseconds()), millis(s.P99.Microseconds()))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }

func (c clusterReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| | | per second | vs. %s | p50 | p99 |\n|---|---|---|---|---|---|\n", c.About, c.Systems[0])
	for _, r := range c.Rows {
		for i, name := range c.Systems {
			if len(r.Samples[i]) == 0 {
				continue
			}
			m, title, ratio := r.medians(i), r.Title, ""
			if i > 0 {
				title, ratio = "", fmt.Sprintf("%.2fx", m.PerSecond/r.medians(0).PerSecond)
			}
			if r.isFailover() {
				fmt.Fprintf(&out, "| %s | %s | | | %s | |\n", title, name, seconds(m.P50))
				continue
			}
			english.Fprintf(&out, "| %s | %s | %.0f | %s | %s | %s |\n", title, name, m.PerSecond, ratio, millis(m.P50.Microseconds()), millis(m.P99.Microseconds()))
		}
	}
	return out.String()
}

func (c clusterReport) figure() figure {
	f := figure{
		file:        "cluster.svg",
		marker:      "<!-- made by make compare: cluster -->",
		inManual:    true,
		title:       "Grants per second and failover time of a cluster",
		description: "Grants per second and failover time of distlock, etcd and ZooKeeper clusters",
	}
	for _, r := range c.Rows {
		g := group{title: r.Title}
		if r.isFailover() {
			g.title += " (shorter is better)"
		}
		for i, name := range c.Systems {
			if len(r.Samples[i]) == 0 {
				continue
			}
			m := r.medians(i)
			b := rateBar(name, m.PerSecond, m.P99.Microseconds())
			if r.isFailover() {
				b = bar{name: name, length: m.P50.Seconds(), value: seconds(m.P50)}
			}
			g.bars = append(g.bars, b)
		}
		f.groups = append(f.groups, g)
	}
	return f
}
