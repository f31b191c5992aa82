package alarmtest

import (
	"bytes"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// A LogGroup applies the Terraform module's metric filters to the log events written to it, one event per Write.
type LogGroup struct {
	terms map[string]string // keyed by metric name

	mu      sync.Mutex
	pending SamplesByMetric
}

var singleTerm = regexp.MustCompile(`^\w+$`)

// NewLogGroup returns a log group with the filters in log_alarms.tf. Each filter must count a single term.
func NewLogGroup(t *testing.T) *LogGroup {
	t.Helper()
	p := terraformAlarmParser{t: t}
	g := &LogGroup{terms: map[string]string{}, pending: SamplesByMetric{}}
	for _, b := range parseHCLFile(t, "log_alarms.tf").blocks {
		if !strings.Contains(b.header, `"aws_cloudwatch_log_metric_filter"`) {
			continue
		}
		term, metric := p.stringArgument(b, "pattern"), b.blocks[0]
		if !singleTerm.MatchString(term) || p.stringArgument(metric, "value") != "1" {
			t.Fatalf("%s: want a filter that counts a single term", b.name)
		}
		g.terms[p.stringArgument(metric, "name")] = term
	}
	return g
}

func (g *LogGroup) Write(event []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for metric, term := range g.terms {
		if bytes.Contains(event, []byte(term)) {
			g.pending.Add(metric, time.Now(), 1)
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
