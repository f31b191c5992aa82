// Package outcome defines the outcomes and incidents that a dedupe.Transition or a consumer.Event reports.
// An outcome is the client's decision, and an incident is an anomaly that it noticed.
// Import the package to keep your own metrics.
//
// It also declares three error types that package dedupe exports, as io/fs does for os. Use their names in dedupe.
//
// Only a part of this package's API is promised: see docs/upgrading.md.
package outcome
