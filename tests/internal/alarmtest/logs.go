package alarmtest

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A LogGroup applies the Terraform module's metric filters to the log events written to it, one event per Write.
type LogGroup struct {
	filters []metricFilter

	mu      sync.Mutex
	pending SamplesByMetric
}

// A metricFilter matches the events that contain all of its terms, except those with a leading minus sign, which must
// be absent. https://docs.aws.amazon.com/AmazonCloudWatch/latest/logs/FilterAndPatternSyntax.html
type metricFilter struct {
	terms  []string
	metric string
	value  float64
}

func (f metricFilter) matches(event []byte) bool {
	return !slices.ContainsFunc(f.terms, func(term string) bool {
		text, excluded := strings.CutPrefix(term, "-")
		return bytes.Contains(event, []byte(text)) == excluded
	})
}

var plainTerms = regexp.MustCompile(`^\w+( -?\w+)*$`)

// NewLogGroup returns a log group with the filters in log_alarms.tf. Each pattern must be a list of plain terms.
func NewLogGroup(t *testing.T) *LogGroup {
	t.Helper()
	m := newModule(t)
	g := &LogGroup{pending: SamplesByMetric{}}
	for _, b := range m.resources("log_alarms.tf", "aws_cloudwatch_log_metric_filter") {
		pattern, metric := argument[string](m, b, "pattern"), b.Body.Blocks[0]
		if !plainTerms.MatchString(pattern) {
			t.Fatalf("%s: got the pattern %q, want plain terms", b.DefRange(), pattern)
		}
		g.filters = append(g.filters, metricFilter{
			strings.Fields(pattern), argument[string](m, metric, "name"), argument[float64](m, metric, "value"),
		})
	}
	return g
}

func (g *LogGroup) Write(event []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range g.filters {
		if f.matches(event) {
			g.pending.Add(f.metric, time.Now(), f.value)
		}
	}
	return len(event), nil
}

// Publish adds the matches since the last call to m.
func (g *LogGroup) Publish(m SamplesByMetric) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for metric, samples := range g.pending {
		m[metric] = append(m[metric], samples...)
	}
	clear(g.pending)
}
