// Package alerts tests that the alerts in ops/deploy fire when work is stuck. It runs real workers through each failure
// on a fake clock and evaluates the alerts against the metrics that the workers report.
//
// testdata/coverage.md specifies which alert must page for each failure, and how soon. The tests read that table, so it
// cannot promise more than the rules deliver. Testing the Prometheus rules requires promtool:
//
//	go test -tags long ./tests/deploy/alerts -args -promtool /path/to/promtool
//
// Without that flag, only the CloudWatch alarms are tested.
package alerts
