package telemetry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/claimonce/claimonce/audit"
	"github.com/claimonce/claimonce/consumer"
)

// gauges are read when metrics are collected, and cost nothing in between.
type gauges struct {
	up, held, running, hungHandlers, unwritten, unusable metric.Int64ObservableGauge
	blocked, hung, listed, unknown, abandoned            metric.Int64ObservableGauge

	receiveAge, runningAge, pausedAge, unwrittenAge, blockedAge, listedAge, abandonedAge metric.Float64ObservableGauge

	extendFailures, disposeFailures metric.Int64ObservableCounter
}

// making collects what is made and every error of it.
type making struct {
	meter metric.Meter
	all   []metric.Observable
	errs  []error
}

func (m *making) gauge(name, unit, text string) metric.Int64ObservableGauge {
	g, err := m.meter.Int64ObservableGauge(name, metric.WithUnit(unit), metric.WithDescription(text))
	m.all, m.errs = append(m.all, g), append(m.errs, err)
	return g
}

func (m *making) seconds(name, text string) metric.Float64ObservableGauge {
	g, err := m.meter.Float64ObservableGauge(name, metric.WithUnit("s"), metric.WithDescription(text))
	m.all, m.errs = append(m.all, g), append(m.errs, err)
	return g
}

func (m *making) counter(name, unit, text string) metric.Int64ObservableCounter {
	c, err := m.meter.Int64ObservableCounter(name, metric.WithUnit(unit), metric.WithDescription(text))
	m.all, m.errs = append(m.all, c), append(m.errs, err)
	return c
}

// register has f called at each collection.
func (m *making) register(f metric.Callback) error {
	if err := errors.Join(m.errs...); err != nil {
		return fmt.Errorf("telemetry: making the instruments: %w", err)
	}
	if _, err := m.meter.RegisterCallback(f, m.all...); err != nil {
		return fmt.Errorf("telemetry: %w", err)
	}
	return nil
}

// Watch adds what a consumer knows of itself: whether it can work, what it holds, and what waits for attention. Call it once for each consumer,
// with the operation's name that it was built with.
func (t *Telemetry) Watch(operation string, c *consumer.Consumer) error {
	m := &making{meter: t.meter}
	g := gauges{
		up:              m.gauge("claimonce.up", "{worker}", "1 if this part of the worker works, else 0: receiving, source, store, progress, reconciler."),
		held:            m.gauge("claimonce.messages.held", "{message}", "Messages received and not disposed of yet."),
		running:         m.gauge("claimonce.handlers.running", "{handler}", "Handlers that run."),
		runningAge:      m.seconds("claimonce.handlers.running.age", "Time for which the oldest of them has run."),
		hungHandlers:    m.gauge("claimonce.handlers.hung", "{handler}", "Handlers that go on although they were told to end."),
		pausedAge:       m.seconds("claimonce.paused.age", "Time since the consumer was paused; 0 if it is not."),
		receiveAge:      m.seconds("claimonce.receive.age", "Time since the broker last answered."),
		unwritten:       m.gauge("claimonce.outcomes.unwritten", "{outcome}", "Handlers that have returned and whose outcomes cannot be written."),
		unwrittenAge:    m.seconds("claimonce.outcomes.unwritten.age", "Time since the oldest of them began."),
		unusable:        m.gauge("claimonce.unusable.records", "{record}", "Records that this worker cannot use."),
		blocked:         m.gauge("claimonce.groups.blocked", "{group}", "Groups that wait for their head."),
		blockedAge:      m.seconds("claimonce.groups.blocked.age", "Time for which the oldest of them has waited."),
		hung:            m.gauge("claimonce.reconcile.questions.hung", "{question}", "Questions to the provider that do not return."),
		listed:          m.gauge("claimonce.attention.records", "{record}", "Records on the list of what needs attention, by who is to settle them."),
		unknown:         m.gauge("claimonce.unknown.records", "{record}", "Those of them whose outcome is unknown."),
		listedAge:       m.seconds("claimonce.attention.age", "Time for which the oldest record on that list has needed attention."),
		abandoned:       m.gauge("claimonce.abandoned.records", "{record}", "Records in progress whose lease was over, in the last look through all records."),
		abandonedAge:    m.seconds("claimonce.abandoned.age", "Time since the lease of the oldest of them ended."),
		extendFailures:  m.counter("claimonce.extend.failures", "{failure}", "Failed calls that keep a message hidden."),
		disposeFailures: m.counter("claimonce.dispose.failures", "{failure}", "Messages that could not be acked, handed back or dead-lettered."),
	}
	var first sync.Once
	var reconciles atomic.Bool // there may be none, which is no fault
	of := attribute.NewSet(operationKey.String(operation))
	with := func(a ...attribute.KeyValue) metric.MeasurementOption {
		return metric.WithAttributeSet(attribute.NewSet(append(a, operationKey.String(operation))...))
	}
	all := metric.WithAttributeSet(of)
	parts := [...]metric.MeasurementOption{
		with(partKey.String("receiving")), with(partKey.String("source")), with(partKey.String("store")), with(partKey.String("progress")),
	}
	runs := with(partKey.String("reconciler"))
	reconciler, people := with(leftToKey.String("reconciler")), with(leftToKey.String("people"))
	return m.register(func(ctx context.Context, o metric.Observer) error {
		first.Do(func() { t.beginAtZero(ctx, operation) })
		h := c.Health()
		for i, works := range [...]bool{h.Receiving, h.ReceiveErr == nil, h.StoreErr == nil, h.Live()} {
			o.ObserveInt64(g.up, one(works), parts[i])
		}
		if h.Reconciling {
			reconciles.Store(true)
		}
		if reconciles.Load() {
			o.ObserveInt64(g.up, one(h.Reconciling), runs)
		}
		o.ObserveInt64(g.held, int64(h.Held), all)
		o.ObserveInt64(g.running, int64(h.Running), all)
		o.ObserveInt64(g.hungHandlers, int64(h.HungHandlers), all)
		o.ObserveFloat64(g.runningAge, since(h.RunningSince), all)
		o.ObserveFloat64(g.pausedAge, since(h.PausedSince), all)
		o.ObserveInt64(g.unwritten, int64(h.Unwritten), all)
		o.ObserveInt64(g.unusable, int64(h.UnusableRecords), all)
		o.ObserveInt64(g.blocked, int64(h.BlockedGroups), all)
		o.ObserveInt64(g.hung, h.Reconciled.HungNow, all)
		o.ObserveInt64(g.extendFailures, h.ExtendFailures, all)
		o.ObserveInt64(g.disposeFailures, h.SettleFailures, all)
		o.ObserveFloat64(g.receiveAge, since(h.LastReceive), all)
		o.ObserveFloat64(g.unwrittenAge, since(h.UnwrittenSince), all)
		o.ObserveFloat64(g.blockedAge, since(h.BlockedSince), all)
		if b := h.Backlog; !b.ListedAt.IsZero() { // else nobody has looked, which is not the same as none
			o.ObserveInt64(g.listed, int64(b.Listed-b.People), reconciler)
			o.ObserveInt64(g.listed, int64(b.People), people)
			o.ObserveInt64(g.unknown, int64(b.Unknown), all)
			o.ObserveFloat64(g.listedAge, since(b.ListedSince), all)
		}
		if b := h.Backlog; !b.ScannedAt.IsZero() {
			o.ObserveInt64(g.abandoned, int64(b.Abandoned), all)
			o.ObserveFloat64(g.abandonedAge, since(b.InProgressSince), all)
		}
		return nil
	})
}

func one(works bool) int64 {
	if works {
		return 1
	}
	return 0
}

// since is 0 for what has not begun.
func since(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(time.Since(t).Seconds(), 0)
}

// WatchAudit adds what became of the entries of an audit trail.
func (t *Telemetry) WatchAudit(trail *audit.Trail) error {
	m := &making{meter: t.meter}
	entries := m.counter("claimonce.audit.entries", "{entry}", "Entries of the audit trail: appended, dropped since there was no room, refused by the sink.")
	waiting := m.gauge("claimonce.audit.waiting", "{entry}", "Entries that are not appended yet.")
	kind := func(name string) metric.MeasurementOption { return metric.WithAttributes(kindKey.String(name)) }
	appended, dropped, refused := kind("appended"), kind("dropped"), kind("refused")
	return m.register(func(_ context.Context, o metric.Observer) error {
		c := trail.Counts()
		o.ObserveInt64(entries, c.Appended, appended)
		o.ObserveInt64(entries, c.Dropped, dropped)
		o.ObserveInt64(entries, c.Refused, refused)
		o.ObserveInt64(waiting, int64(c.Waiting))
		return nil
	})
}
