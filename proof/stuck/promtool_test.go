//go:build long

package stuck_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

var promtool = flag.String("promtool", "", "the path of Prometheus's promtool")

// An object is a part of promtool's input.
type object = map[string]any

// noPageUntil wants no page up to a minute. A failure shows each page, with the number of minutes that it has fired.
func noPageUntil(minute int) object {
	return object{
		"expr":      fmt.Sprintf(`count_over_time(ALERTS{severity="page", alertstate="firing"}[%dm])`, minute),
		"eval_time": fmt.Sprint(minute, "m"),
	}
}

// pages wants an alert to fire in each minute of a span. A failure shows in how many it has fired.
func pages(alert string, from, to int) object {
	firing := fmt.Sprintf(`count(ALERTS{alertname=%q, severity="page", alertstate="firing"})`, alert)
	return object{
		"expr":        fmt.Sprintf("count_over_time(%s[%dm30s:1m])", firing, to-from),
		"eval_time":   fmt.Sprint(to, "m"),
		"exp_samples": []object{{"labels": "{}", "value": to - from + 1}},
	}
}

// evaluate has promtool run the shipped rules on a recording.
func evaluate(t *testing.T, rec recording, wants ...object) {
	t.Helper()
	rules := read(t, rulesFile)
	var input []object
	for series, values := range rec.series {
		if name, _, _ := strings.Cut(series, "{"); strings.Contains(rules, name) {
			input = append(input, object{"series": series, "values": notation(values, rec.minutes)})
		}
	}
	path := filepath.Join(t.TempDir(), "play.yml")
	must(0, os.WriteFile(path, must(json.Marshal(object{ // JSON is YAML too.
		"rule_files":          []string{must(filepath.Abs(rulesFile))},
		"evaluation_interval": "1m",
		"tests":               []object{{"interval": "1m", "input_series": input, "promql_expr_test": wants}},
	})), 0o600))
	if out, err := exec.CommandContext(t.Context(), *promtool, "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// notation writes a series for promtool. Prometheus marks a series as stale at the first scrape that lacks it.
func notation(values map[int]float64, minutes int) string {
	var words []string
	for minute := range minutes + 1 {
		value, scraped := values[minute]
		_, scrapedBefore := values[minute-1]
		switch {
		case scraped:
			words = append(words, strconv.FormatFloat(value, 'f', -1, 64))
		case scrapedBefore:
			words = append(words, "stale")
		default:
			words = append(words, "_")
		}
	}
	return strings.Join(words, " ")
}
