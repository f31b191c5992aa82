package telemetry

import (
	"errors"

	"go.opentelemetry.io/otel/metric"
)

// instruments are those that callbacks write to. What is read at each collection is in watch.go.
type instruments struct {
	consumed    metric.Int64Counter
	process     metric.Float64Histogram
	deliveries  metric.Int64Counter
	deadLetters metric.Int64Counter
	limited     metric.Int64Counter
	verdicts    metric.Int64Counter
	decisions   metric.Int64Counter
	incidents   metric.Int64Counter
	store       metric.Float64Histogram
	sent        metric.Int64Counter
	reconciled  metric.Int64Counter
	questions   metric.Float64Histogram
	storeErrors metric.Int64Counter
}

// processBounds extends the histogram bounds of OpenTelemetry's conventions for slow handlers. They are in seconds.
func processBounds() []float64 {
	return []float64{0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10, 30, 60, 300, 1800}
}

func storeBounds() []float64 {
	return []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}
}

func newInstruments(m metric.Meter) (i instruments, err error) {
	var errs []error
	counter := func(name, unit, text string) metric.Int64Counter {
		c, err := m.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(text))
		errs = append(errs, err)
		return c
	}
	histogram := func(name, text string, bounds []float64) metric.Float64Histogram {
		h, err := m.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(text),
			metric.WithExplicitBucketBoundaries(bounds...))
		errs = append(errs, err)
		return h
	}
	i = instruments{
		consumed: counter("messaging.client.consumed.messages", "{message}",
			"Number of messages that were delivered to the application."),
		process: histogram("messaging.process.duration",
			"Duration of processing operation.", processBounds()),
		deliveries: counter("claimonce.deliveries", "{delivery}",
			"Deliveries by what the claim said and what became of them."),
		deadLetters: counter("claimonce.dead_letters", "{message}",
			"Messages that were moved out of the way for good, by reason."),
		limited: counter("claimonce.deliveries.limited", "{delivery}",
			"Deliveries that waited, or went back, since their tenant makes too many keys."),
		verdicts: counter("claimonce.verdicts", "{delivery}",
			"In observe-only mode: what the usual one would have done with a delivery."),
		decisions: counter("claimonce.decisions", "{decision}",
			"Decisions about records, by event, states before and after, and outcome."),
		incidents: counter("claimonce.incidents", "{incident}",
			"What people should hear of, by kind."),
		store: histogram("claimonce.store.duration",
			"Time for which one decision waited for the store, repeats included.", storeBounds()),
		storeErrors: counter("claimonce.store.failures", "{decision}",
			"Decisions of which nobody knows whether they were written, since the store failed."),
		sent: counter("claimonce.outgoing.messages", "{message}",
			"Outgoing messages of operations that were sent before the ack."),
		reconciled: counter("claimonce.reconcile.records", "{record}",
			"What became of records that the reconciler worked on, by kind."),
		questions: histogram("claimonce.reconcile.question.duration",
			"Duration of questions to the provider.", processBounds()),
	}
	return i, errors.Join(errs...)
}
