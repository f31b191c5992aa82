// Package telemetry exports OpenTelemetry metrics and traces for consumers, dedupe clients and reconcilers.
//
//	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS, Destination: "refunds"})
//	worker, err := tel.NewConsumer(cfg)
//
// Without a consumer, use [Telemetry.InstrumentDedupe] and [Telemetry.InstrumentReconciler]. In a program that
// enqueues jobs, use [Telemetry.InstrumentSender].
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Metrics
//
// See docs/metrics.md for the list of metrics, and the ops/deploy directory for alerts and a dashboard. Metrics never
// contain keys or message IDs, and are labeled by tenant only if [Config].MaxTenants is set.
//
// # Traces
//
// Each delivery that a worker starts processing gets a span, which continues the trace from the message's traceparent
// and tracestate attributes. The trace is propagated to outbox messages. A duplicate's span links to the original run
// if that run was sampled. Spans don't record keys or message bodies, but they do record the handler's error messages
// unless [dedupe.Config].RedactErrors is set.
package telemetry
