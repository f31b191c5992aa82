// Package alerts tests that the alerts in ops/deploy fire when work is stuck. It runs real workers through each failure
// on a fake clock, and evaluates the alerts on what they report.
//
// testdata/coverage.md says which alert must page, and when. The tests read it, so it cannot promise more than the
// rules do. Prometheus's rules need promtool:
//
//	go test -tags long ./tests/deploy/alerts -args -promtool /path/to/promtool
//
// Without that flag, only CloudWatch's alarms are tested.
package alerts
