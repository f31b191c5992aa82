// Package telemetry exports OpenTelemetry metrics and traces for consumers, dedupe clients and reconcilers.
//
//	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS, Destination: "refunds"})
//	worker, err := tel.NewConsumer(cfg)
//
// Without a consumer, use [Telemetry.InstrumentDedupe] and [Telemetry.InstrumentReconciler].
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Metrics
//
// docs/metrics.md lists the metrics. The folder ops/deploy has alerts and a dashboard.
// No metric holds keys or message ids. Tenants appear only with [Config].MaxTenants.
//
// # Traces
//
// Each started delivery has a span, which continues the trace in the attributes traceparent and tracestate.
// Outbox messages pass that trace on. A duplicate's span links to the original run, if that was sampled.
// Spans hold no keys and no bodies. They hold each error of the handler, unless [dedupe.Config].RedactErrors is set.
package telemetry
