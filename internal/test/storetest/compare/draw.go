package main

import (
	"bytes"
	"fmt"
	"strings"

	"golang.org/x/text/language"
	"golang.org/x/text/message"

	"github.com/distlock/distlock/internal/bench"
)

// bar is the result for one service at one worker count.
type bar struct {
	name    string
	durable bool
	bench.Result
}

// bars returns the results for a worker count, excluding the echo baselines.
func (c comparison) bars(workers int) (list []bar) {
	for _, r := range c.Runs {
		for _, b := range r.Results {
			if r.Workers != workers || b.OfEcho == 0 {
				continue
			}
			name := b.What // "Redis, fsync always"
			if b.Peer == "" {
				name = "distlock"
			}
			if !r.Durable {
				name, _, _ = strings.Cut(name, ",")
				name += ", in memory"
			}
			list = append(list, bar{name, r.Durable, b})
		}
	}
	return list
}

// workers returns the worker counts in the order in which they were run.
func (c comparison) workers() (list []int) {
	for _, r := range c.Runs {
		if len(list) == 0 || list[len(list)-1] != r.Workers {
			list = append(list, r.Workers)
		}
	}
	return list
}

func counted(workers int) string {
	if workers == 1 {
		return "1 worker"
	}
	return fmt.Sprint(workers, " workers")
}

var english = message.NewPrinter(language.English) // 12,345

func millis(us int64) string { return fmt.Sprintf("%.2f ms", float64(us)/1000) }

func table(c comparison) []byte {
	var out bytes.Buffer
	fmt.Fprintf(&out, "\n![Locks acquired and released per second by distlock, etcd and Redis](comparison.svg)\n\n%s:\n\n", c.About)
	fmt.Fprint(&out, "| workers | | pairs/s | vs. distlock | vs. echo | p50 | p99 |\n|---|---|---|---|---|---|---|\n")
	for _, w := range c.workers() {
		for _, b := range c.bars(w) {
			ratio := ""
			if b.Peer != "" {
				ratio = fmt.Sprintf("%.2fx", b.OfDistlock)
			}
			english.Fprintf(&out, "| %d | %s | %.0f | %s | %.2fx | %s | %s |\n", w, b.name, b.PerSecond, ratio, b.OfEcho, millis(b.P50Micros), millis(b.P99Micros))
		}
	}
	out.WriteByte('\n')
	return out.Bytes()
}

// plot draws one group of bars per worker count. Each group has its own scale, because bars are compared
// only within a group. The image includes a background, so it is legible on any page.
func plot(c comparison) []byte {
	const (
		width, left, right = 760, 170, 190
		row, thick, gap    = 24, 16, 44
	)
	var out bytes.Buffer
	fmt.Fprintf(&out, "<text x=\"16\" y=\"28\">Locks acquired and released per second <tspan class=\"less\">(each group has its own scale)</tspan></text>\n")
	y := 64
	for _, w := range c.workers() {
		bars, most := c.bars(w), 0.0
		for _, b := range bars {
			most = max(most, b.PerSecond)
		}
		fmt.Fprintf(&out, "<text x=\"16\" y=\"%d\" class=\"head\">%s</text>\n", y, counted(w))
		y += 12
		for _, b := range bars {
			class, _, _ := strings.Cut(b.name, ",")
			if !b.durable {
				class += " memory"
			}
			long := max(1, b.PerSecond/most*(width-left-right))
			fmt.Fprintf(&out, "<text x=\"%d\" y=\"%d\" text-anchor=\"end\">%s</text>", left-8, y+thick-3, b.name)
			fmt.Fprintf(&out, "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"%d\" class=\"%s\"/>", left, y, long, thick, class)
			english.Fprintf(&out, "<text x=\"%.1f\" y=\"%d\">%.0f/s <tspan class=\"less\">p99 %s</tspan></text>\n", left+long+6, y+thick-3, b.PerSecond, millis(b.P99Micros))
			y += row
		}
		y += gap - 12
	}
	return fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%[1]d" height="%[2]d" role="img" aria-label="Locks acquired and released per second by distlock, etcd and Redis">
<style>
text { font: 13px system-ui, sans-serif; fill: #1f2328 } .head { font-weight: 600 } .less { fill: #59636e }
.back { fill: #f6f8fa } .distlock { fill: #0969da } .etcd { fill: #8250df } .Redis { fill: #cf222e } .memory { opacity: .45 }
@media (prefers-color-scheme: dark) {
text { fill: #f0f6fc } .less { fill: #9198a1 } .back { fill: #151b23 } .distlock { fill: #4493f8 } .etcd { fill: #ab7df8 } .Redis { fill: #f85149 }
}
</style>
<rect width="100%%" height="100%%" rx="8" class="back"/>
%s</svg>
`, width, y-gap/2, out.Bytes())
}
