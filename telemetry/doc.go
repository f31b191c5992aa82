// Package telemetry tells OpenTelemetry what consumers, ledgers and reconcilers do. Programs that do not import it compile none of OpenTelemetry.
//
//	tel, err := telemetry.New(telemetry.Config{System: telemetry.SQS, Destination: "refunds"})
//	w, err := consumer.New("refund", source, store, consumer.JSON(refund), tel.Consumer(consumer.Config{OnAbandoned: dedupe.RerunUnlessBegun}))
//	err = tel.Watch("refund", w)
//
// Without a consumer, [Telemetry.Ledger] and [Telemetry.Reconciler] do the same for their settings.
//
// # Metrics
//
// docs/operations.md lists them, with an alert and a runbook for each that needs one; deploy/prometheus and deploy/grafana hold rules and a
// dashboard. Names follow OpenTelemetry's conventions for messaging where there is one. No metric has keys or message ids, tenants only by
// [Config].Tenants. Counting a delivery takes microseconds and next to no memory.
//
// # Traces
//
// Each delivery that is started has a span, the parent of what the handler and the store's client record. It goes on with the trace in the
// message's attributes traceparent and tracestate, which are apart from the operation's key: a producer that tries again has another trace and the
// same key. The span of a duplicate is linked to the run that it repeats, whichever worker that ran on: the record names it, in 55 bytes, where
// that run's trace was sampled. What an operation sends carries the trace on. Neither keys nor texts of errors are in spans: a handler's error may quote a payload.
package telemetry
