// Package telemetry exports OpenTelemetry metrics and traces for consumers, ledgers and reconcilers.
//
//	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS, Destination: "refunds"})
//	w, err := consumer.New(tel.Consumer(cfg))
//	err = tel.Watch("refund", w)
//
// Without a consumer, use [Telemetry.Ledger] and [Telemetry.Reconciler].
//
// # Metrics
//
// docs/operations.md lists the metrics and runbooks. The folder deploy has alerts and a dashboard.
// No metric holds keys or message ids. Tenants appear only with [Config].Tenants.
//
// # Traces
//
// Each started delivery has a span, which continues the trace in the attributes traceparent and tracestate.
// Outgoing messages pass that trace on. A duplicate's span links to the original run, if that was sampled.
// Spans hold neither keys nor error texts, because a handler's error may quote a payload.
package telemetry
