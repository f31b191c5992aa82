// Package alerts plays each way to be stuck against the shipped alerts, with real workers in fake time.
//
// docs/observability.md#alert-coverage says which alert must page, and when. The tests read it, so it cannot
// promise more than the rules do. Prometheus's rules need promtool:
//
//	go test -tags long ./tests/alerts -args -promtool /path/to/promtool
//
// Without that flag, only CloudWatch's alarms are tested.
package alerts
