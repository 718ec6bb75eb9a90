//go:build alerts

package server_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// replay feeds scrapes of real servers to promtool, and checks queries. Each step is one scrape and one evaluation of the rules.
type replay struct {
	minutesPerStep int
	steps          int
	used           map[string]bool            // the metrics that the rules or the dashboard read
	samples        map[string]map[int]float64 // by series and step
	checks         []any
}

func newReplay(t *testing.T, minutesPerStep int) *replay {
	t.Helper()
	r := &replay{minutesPerStep: minutesPerStep, used: map[string]bool{"distlock_holds": true}, samples: make(map[string]map[int]float64)}
	for _, word := range regexp.MustCompile(`\w+`).FindAllString(readDoc(t, "deploy", "prometheus", "alerts.yml"), -1) {
		r.used[word] = true
	}
	return r
}

// add records a scrape of the target with the given labels. Without values, the scrape has failed.
func (r *replay) add(step int, target string, values map[string]float64) {
	set := func(series string, value float64) {
		if r.samples[series] == nil {
			r.samples[series] = make(map[int]float64)
		}
		r.samples[series][step] = value
	}
	r.steps = max(r.steps, step+1)
	set("up{"+target+"}", float64(min(len(values), 1)))
	for series, value := range values {
		if metric, labels, _ := strings.Cut(series, "{"); r.used[metric] {
			set(metric+"{"+target+","+strings.TrimSuffix(labels, "}")+"}", value)
		}
	}
}

// expect checks the result of a query, which want gives as values by labels.
func (r *replay) expect(step int, query string, want map[string]int) {
	samples := []any{}
	for labels, value := range want {
		samples = append(samples, map[string]any{"labels": "{" + labels + "}", "value": value})
	}
	r.checks = append(r.checks, map[string]any{"expr": query, "eval_time": fmt.Sprint(step*r.minutesPerStep, "m"), "exp_samples": samples})
}

// expectNoneResolved checks that every alert that fired in the previous step still fires, with the same labels.
func (r *replay) expectNoneResolved(step int) {
	r.expect(step, fmt.Sprintf(`ALERTS{alertstate="firing"} offset %dm unless ALERTS`, r.minutesPerStep), nil)
}

func (r *replay) run(t *testing.T) {
	t.Helper()
	var input []any
	for series, samples := range r.samples {
		values := make([]string, r.steps)
		for step := range values {
			values[step] = "stale"
			if value, ok := samples[step]; ok {
				values[step] = strconv.FormatFloat(value, 'f', -1, 64)
			}
		}
		input = append(input, map[string]string{"series": series, "values": strings.Join(values, " ")})
	}
	alerts, err := filepath.Abs("../../docs/deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	interval := fmt.Sprint(r.minutesPerStep, "m")
	test := map[string]any{"interval": interval, "input_series": input, "promql_expr_test": r.checks}
	text, err := json.Marshal(map[string]any{"rule_files": []string{alerts}, "evaluation_interval": interval, "tests": []any{test}}) // JSON is YAML
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "tests.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
