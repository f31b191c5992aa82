package alarmtest

import (
	"slices"
	"time"
)

// An Alarm has the arguments of an aws_cloudwatch_metric_alarm that decide when it fires.
// Its methods panic on a setting that this package does not model.
type Alarm struct {
	Description string
	Actions     string // the text of alarm_actions, such as "var.alarm_actions"

	Queries    map[string]Query // by their ids; an alarm without an expression has exactly one
	Expression string           // metric math over the ids
	Period     time.Duration

	EvaluationPeriods int    // N
	DatapointsToAlarm int    // M; zero means N
	Comparison        string // such as "GreaterThanThreshold"
	Threshold         float64
	MissingData       string // "breaching" or "notBreaching"
}

// A Query reads one statistic of one metric.
type Query struct {
	Metric    string // the name; that of a dead-letter queue begins with [DeadLetters]
	Statistic string
}

// Metrics holds what was published, by the metric's name.
type Metrics map[string][]Sample

// A Sample is one published value.
type Sample struct {
	At    time.Time
	Value float64
}

// Add publishes a value.
func (m Metrics) Add(name string, at time.Time, value float64) {
	m[name] = append(m[name], Sample{at, value})
}

// extraPeriods is how much further CloudWatch looks back if data is missing. AWS names no figure, but its examples
// read five periods for an alarm of three.
const extraPeriods = 2

// Fires reports whether the alarm is in the state ALARM. Its periods slide, so the last one ends at now.
// Real data points count first. The setting for missing data only fills up what they leave.
func (a Alarm) Fires(m Metrics, now time.Time) bool {
	found, breaching := 0, 0
	for back := 0; back < a.EvaluationPeriods+extraPeriods && found < a.EvaluationPeriods; back++ {
		p := a.pointAt(m, now.Add(-time.Duration(back)*a.Period))
		if !p.present {
			continue
		}
		found++
		if a.breaches(p.value) {
			breaching++
		}
	}
	switch a.MissingData {
	case "breaching":
		breaching += a.EvaluationPeriods - found
	case "notBreaching":
	default:
		panic("alarmtest: set treat_missing_data to breaching or notBreaching, not " + a.MissingData)
	}
	if a.DatapointsToAlarm == 0 {
		return breaching == a.EvaluationPeriods
	}
	return breaching >= a.DatapointsToAlarm
}

func (a Alarm) breaches(value float64) bool {
	switch a.Comparison {
	case "GreaterThanThreshold":
		return value > a.Threshold
	case "GreaterThanOrEqualToThreshold":
		return value >= a.Threshold
	case "LessThanThreshold":
		return value < a.Threshold
	case "LessThanOrEqualToThreshold":
		return value <= a.Threshold
	}
	panic("alarmtest: unknown comparison " + a.Comparison)
}

// pointAt returns the data point of the period that ends at a time.
func (a Alarm) pointAt(m Metrics, end time.Time) point {
	points := map[string]point{}
	for id, q := range a.Queries {
		var values []float64
		for _, s := range m[q.Metric] {
			if s.At.After(end.Add(-a.Period)) && !s.At.After(end) {
				values = append(values, s.Value)
			}
		}
		points[id] = statistic(q.Statistic, values)
		if a.Expression == "" {
			return points[id]
		}
	}
	return evaluate(a.Expression, points)
}

func statistic(name string, values []float64) point {
	if len(values) == 0 {
		return point{}
	}
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	count := float64(len(values))
	value, known := map[string]float64{
		"Sum": sum, "SampleCount": count, "Average": sum / count,
		"Minimum": slices.Min(values), "Maximum": slices.Max(values),
	}[name]
	if !known {
		panic("alarmtest: unknown statistic " + name)
	}
	return point{value: value, present: true}
}
