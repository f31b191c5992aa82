package telemetry

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// A Telemetry records metrics and traces. It is safe for concurrent use and can be shared by consumers of the same
// source.
//
// Instrumenting a configuration preserves its existing callbacks. Metric labels never contain keys, message IDs,
// message types or error text, so a producer cannot create an unbounded number of series.
type Telemetry struct {
	cfg            Config
	meter          metric.Meter
	tracer         trace.Tracer
	messagingAttrs []attribute.KeyValue // standard attributes shared by all messaging metrics
	metrics        instruments
	cache          seriesCache
}

// New returns a Telemetry configured by cfg. If cfg is invalid, the error lists every invalid setting.
func New(cfg Config) (*Telemetry, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("telemetry: %w", err)
	}
	t := &Telemetry{
		cfg: cfg, cache: seriesCache{byLabels: map[seriesLabels]*cachedMetricOptions{}, tenants: map[string]bool{}},
		meter:  cfg.MeterProvider.Meter(instrumentationScope, metric.WithSchemaURL(semconv.SchemaURL)),
		tracer: cfg.TracerProvider.Tracer(instrumentationScope, trace.WithSchemaURL(semconv.SchemaURL)),
		messagingAttrs: []attribute.KeyValue{
			semconv.MessagingSystemNameKey.String(cfg.System), semconv.MessagingOperationName("process"),
		},
	}
	if cfg.Destination != "" {
		t.messagingAttrs = append(t.messagingAttrs, semconv.MessagingDestinationName(cfg.Destination))
	}
	var err error
	t.metrics, err = newInstruments(t.meter)
	if err != nil {
		return nil, fmt.Errorf("telemetry: creating instruments: %w", err)
	}
	return t, nil
}

// InstrumentConsumer returns cfg with telemetry callbacks added for the consumer, its dedupe client and its reconciler.
// Existing callbacks are still called. Use it if the consumer is constructed elsewhere; otherwise use
// [Telemetry.NewConsumer], which also registers the gauges.
func (t *Telemetry) InstrumentConsumer(cfg consumer.Config) consumer.Config {
	prevDeliveryContext, prevObserve := cfg.DeliveryContext, cfg.Observe
	cfg.DeliveryContext = func(ctx context.Context, m *queue.Message) context.Context {
		if prevDeliveryContext != nil {
			if derived := prevDeliveryContext(ctx, m); derived != nil {
				ctx = derived
			}
		}
		return t.startSpan(ctx, m)
	}
	cfg.Observe = func(ctx context.Context, e consumer.Event) {
		defer t.recordDelivery(ctx, e) // deferred so that it runs even if the existing callback panics
		if prevObserve != nil {
			prevObserve(ctx, e)
		}
	}
	cfg.Dedupe = t.InstrumentDedupe(cfg.Dedupe)
	cfg.Reconciler = t.InstrumentReconciler(cfg.Reconciler)
	return cfg
}

// InstrumentDedupe returns cfg with telemetry callbacks added. Use it for a dedupe client that runs without a consumer,
// for example with [dedupe.Do].
func (t *Telemetry) InstrumentDedupe(cfg dedupe.Config) dedupe.Config {
	cfg.Sender = t.InstrumentSender(cfg.Sender)
	if cfg.Trace == nil {
		cfg.Trace = formatTraceparent
	}
	if cfg.Observe == nil {
		cfg.Observe = t.recordTransition
		return cfg
	}
	cfg.Observe = dedupe.Observers(cfg.Observe, t.recordTransition)
	return cfg
}

// InstrumentReconciler returns cfg with a telemetry callback added. Use it for a reconciler that runs without a
// consumer.
func (t *Telemetry) InstrumentReconciler(cfg reconcile.Config) reconcile.Config {
	prevObserve := cfg.Observe
	cfg.Observe = func(ctx context.Context, e reconcile.Event) {
		defer t.recordReconcileEvent(ctx, e)
		if prevObserve != nil {
			prevObserve(ctx, e)
		}
	}
	return cfg
}
