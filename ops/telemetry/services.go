package telemetry

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/metric"

	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// WatchReconciler exports the backlog of a runner that has no consumer, such as that of an HTTP route.
// Without it, no alert tells you that one of the operation's records waits for a person.
func (t *Telemetry) WatchReconciler(operation string, runner *reconcile.Runner) error {
	m := &making{meter: t.meter}
	g := newGauges(m)
	t.beginOperationAtZero(context.Background(), operation)
	return m.register(func(_ context.Context, o metric.Observer) error {
		g.observeBacklog(o, operation, new(runner.Backlog()))
		return nil
	})
}

// WatchRelay exports how many records have unsent messages, and when the relay last read its list.
// The series have the label claimonce.part "relay", because a reconciler of the same process counts too.
func (t *Telemetry) WatchRelay(relay *outbox.Relay) error {
	m := &making{meter: t.meter}
	g := newGauges(m)
	began := time.Now()
	return m.register(func(_ context.Context, o metric.Observer) error {
		for operation, b := range relay.Backlogs() {
			labels := with(operation, partKey.String("relay"))
			if b.ListedAt.IsZero() { // Before the relay has looked, a zero would be a guess.
				o.ObserveFloat64(g.readAge, since(began), labels)
				continue
			}
			o.ObserveFloat64(g.readAge, since(b.ListedAt), labels)
			o.ObserveInt64(g.unsent, int64(b.Unsent), labels)
			o.ObserveFloat64(g.unsentAge, since(b.UnsentSince), labels)
		}
		return nil
	})
}
