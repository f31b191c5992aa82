// Package emftest reads the metrics that a Lambda function prints in CloudWatch's embedded metric format.
package emftest

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// A Sample is one value that CloudWatch extracts from the log.
type Sample struct {
	At              time.Time
	Namespace, Name string
	Dimensions      map[string]string
	Value           float64
}

// metadata holds the fields that the embedded metric format allows in the "_aws" object.
type metadata struct {
	Timestamp         int64
	CloudWatchMetrics []struct {
		Namespace  string
		Dimensions [][]string
		Metrics    []struct{ Name, Unit string }
	}
}

// Parse parses a log line as CloudWatch does, and fails the test if the line violates the specification.
// https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/CloudWatch_Embedded_Metric_Format_Specification.html
func Parse(t *testing.T, line []byte) (samples []Sample) {
	t.Helper()
	require := func(ok bool, rule string) {
		if !ok {
			t.Fatalf("got %s, want %s", line, rule)
		}
	}
	var root map[string]any
	require(json.Unmarshal(line, &root) == nil && bytes.IndexByte(line, '\n') == len(line)-1, "one object on one line")
	var meta metadata
	given := sorted(root["_aws"])
	require(json.Unmarshal(given, &meta) == nil && meta.Timestamp > 0, "an integer Timestamp")
	require(bytes.Equal(given, sorted(meta)), "exactly the fields in the specification, with matching case")
	require(len(meta.CloudWatchMetrics) > 0, "a directive")
	for _, d := range meta.CloudWatchMetrics {
		require(d.Namespace != "" && !strings.HasPrefix(d.Namespace, "AWS/"), "a custom namespace")
		require(len(d.Dimensions) == 1 && len(d.Metrics) <= 100, "one dimension set, and at most 100 metrics")
		dimensions := map[string]string{}
		for _, key := range d.Dimensions[0] {
			dimensions[key], _ = root[key].(string)
			require(dimensions[key] != "", "a string at the root for each dimension")
		}
		for _, m := range d.Metrics {
			value, isNumber := root[m.Name].(float64)
			require(isNumber && (m.Unit == "Count" || m.Unit == "Seconds"), "a number and a unit for each metric")
			samples = append(samples, Sample{time.UnixMilli(meta.Timestamp), d.Namespace, m.Name, dimensions, value})
		}
	}
	return samples
}

// sorted encodes v as JSON with its keys in alphabetical order. It cannot fail, because v was decoded from JSON.
func sorted(v any) []byte {
	var plain any
	text, _ := json.Marshal(v)
	_ = json.Unmarshal(text, &plain)
	text, _ = json.Marshal(plain)
	return text
}
