package alarmtest_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/alarmtest"
)

var now = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// publish adds one value a minute, the last one now: X is 1, 0 is 0, and - is missing.
func publish(m alarmtest.SamplesByMetric, name, minutes string) {
	for i, c := range minutes {
		if value, ok := map[rune]float64{'X': 1, '0': 0}[c]; ok {
			m.Add(name, now.Add(-time.Duration(len(minutes)-1-i)*time.Minute), value)
		}
	}
}

// The cases are those of the two tables in AWS's guide, "How alarm state is evaluated when data is missing".
func TestMissingDataCountsAsAWSDocuments(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		minutes                     string
		toAlarm                     int
		ifBreaching, ifNotBreaching bool
	}{
		{"0-X-X", 3, false, false},
		{"0----", 3, false, false},
		{"-----", 3, true, false},
		{"0XX-X", 3, true, true},
		{"--X--", 3, true, false},
		{"0-X-X", 2, true, true},
		{"00X0X", 2, true, true},
		{"0-X--", 2, true, false},
		{"-0---", 2, true, false},
		{"---X-", 2, true, false},
	} {
		m := alarmtest.SamplesByMetric{}
		publish(m, "A", c.minutes)
		for missing, want := range map[string]bool{"breaching": c.ifBreaching, "notBreaching": c.ifNotBreaching} {
			a := alarmtest.Alarm{
				Queries:           map[string]alarmtest.MetricStatistic{"a": {Metric: "A", Statistic: "Sum"}},
				Period:            time.Minute,
				EvaluationPeriods: 3, DatapointsToAlarm: c.toAlarm,
				Comparison: "GreaterThanThreshold", MissingData: missing,
			}
			if got := a.Fires(m, now); got != want {
				t.Errorf("%s, %d of 3, missing data is %s: got %v, want %v", c.minutes, c.toAlarm, missing, got, want)
			}
		}
	}
}

func TestMetricMathTakesAMissingValueForZeroOnlyBesideARealOne(t *testing.T) {
	t.Parallel()
	m := alarmtest.SamplesByMetric{}
	publish(m, "One", "X")
	for expression, want := range map[string]bool{
		"one + none":                    true,
		"none + 1":                      false,
		"FILL(none, 0) + 1":             true,
		"one / none":                    false,
		"IF(none == 0, one, 0)":         false,
		"IF(one > none, 2 * one, 0)":    true,
		"IF(one > 0 AND one < 1, 1, 0)": false,
	} {
		a := alarmtest.Alarm{
			Queries: map[string]alarmtest.MetricStatistic{
				"one": {Metric: "One", Statistic: "Sum"}, "none": {Metric: "None", Statistic: "Sum"},
			},
			Expression: expression, Period: time.Minute, EvaluationPeriods: 1,
			Comparison: "GreaterThanThreshold", MissingData: "notBreaching",
		}
		if got := a.Fires(m, now); got != want {
			t.Errorf("%s > 0: got %v, want %v", expression, got, want)
		}
	}
}

func TestReadFillsInTheDefaultsOfVariables(t *testing.T) {
	t.Parallel()
	a := alarmtest.ReadTerraformAlarms(t, "alarms.tf", "throttled")["oldest_message"]
	if a.Threshold != 900 || a.Period != time.Minute || a.Queries["metric"].Metric != "ApproximateAgeOfOldestMessage" {
		t.Errorf("got %+v, want the age of each minute compared with 900", a)
	}
}
