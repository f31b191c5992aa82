package telemetry_test

import (
	"cmp"
	"context"
	"log/slog"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const operation = "refund"

// harness runs a worker and records its telemetry in memory. The worker should run inside a synctest bubble.
type harness struct {
	*telemetry.Telemetry

	t      *testing.T
	reader *sdkmetric.ManualReader
	spans  *tracetest.SpanRecorder
	tracer trace.Tracer
	queue  *memqueue.Queue
	store  store.Store
}

func newHarness(t *testing.T, cfg telemetry.Config) *harness {
	t.Helper()
	h := &harness{
		t: t, reader: sdkmetric.NewManualReader(), spans: tracetest.NewSpanRecorder(),
		queue: memqueue.New(memqueue.Config{}), store: slowStore{memstore.New()},
	}
	if cfg.System == "" {
		cfg.System = telemetry.SQS
	}
	cfg.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(h.reader))
	cfg.TracerProvider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(h.spans))
	h.tracer = cfg.TracerProvider.Tracer("application")
	var err error
	h.Telemetry, err = telemetry.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// slowStore is a store whose writes take a millisecond. Without the delay, their duration in fake time would be zero.
type slowStore struct{ *memstore.Store }

func (s slowStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	time.Sleep(time.Millisecond)
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

type refund struct {
	Amount int `json:"amount"`
}

type handler = func(ctx context.Context, op *dedupe.Operation, r refund) (string, error)

func newConsumer(
	t *testing.T, tel *telemetry.Telemetry, source queue.Source, records store.Store, h handler, cfg consumer.Config,
) *consumer.Consumer {
	t.Helper()
	cfg.Operation, cfg.Source, cfg.Store, cfg.Handler = operation, source, records, consumer.JSON(h)
	cfg.Recovery, cfg.Logger = cmp.Or(cfg.Recovery, dedupe.AtLeastOnce()), slog.New(slog.DiscardHandler)
	w, err := tel.NewConsumer(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// work runs a worker for the duration d and then shuts it down.
func (h *harness) work(d time.Duration, handle handler, cfg consumer.Config) {
	h.t.Helper()
	w := newConsumer(h.t, h.Telemetry, h.queue.Source(), h.store, handle, cfg)
	ctx, cancel := context.WithCancel(h.t.Context())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	time.Sleep(d)
	cancel()
	if err := <-done; err != nil {
		h.t.Error(err)
	}
}

func message(key, body string, more ...string) memqueue.Message {
	m := memqueue.Message{Attributes: map[string]string{}, Body: []byte(body)}
	if key != "" {
		m.Attributes[queue.DefaultKeyAttribute] = key
	}
	for i := 0; i < len(more); i += 2 {
		m.Attributes[more[i]] = more[i+1]
	}
	return m
}

// series is one exported time series. For a histogram, value is the number of observations.
type series struct {
	name   string
	labels attribute.Set
	value  float64
}

func (s series) has(want ...attribute.KeyValue) bool {
	for _, a := range want {
		if v, ok := s.labels.Value(a.Key); !ok || v != a.Value {
			return false
		}
	}
	return true
}

// collect reads all metrics.
func (h *harness) collect() (all []series) {
	h.t.Helper()
	var got metricdata.ResourceMetrics
	if err := h.reader.Collect(context.Background(), &got); err != nil {
		h.t.Fatal(err)
	}
	for _, scope := range got.ScopeMetrics {
		for _, m := range scope.Metrics {
			switch d := m.Data.(type) {
			case metricdata.Sum[int64]:
				all = points(all, m.Name, d.DataPoints)
			case metricdata.Gauge[int64]:
				all = points(all, m.Name, d.DataPoints)
			case metricdata.Gauge[float64]:
				all = points(all, m.Name, d.DataPoints)
			case metricdata.Histogram[float64]:
				for _, p := range d.DataPoints {
					all = append(all, series{m.Name, p.Attributes, float64(p.Count)})
				}
			default:
				h.t.Fatalf("%s has unsupported data type %T", m.Name, d)
			}
		}
	}
	return all
}

func points[N int64 | float64](all []series, name string, points []metricdata.DataPoint[N]) []series {
	for _, p := range points {
		all = append(all, series{name, p.Attributes, float64(p.Value)})
	}
	return all
}

// sum returns the total of the named metric across all series that have the given labels.
func (h *harness) sum(name string, want ...attribute.KeyValue) (sum float64) {
	h.t.Helper()
	for _, s := range h.collect() {
		if s.name == name && s.has(want...) {
			sum += s.value
		}
	}
	return sum
}

// spansOf returns the spans for the deliveries of the given key, in the order in which they ended.
func (h *harness) spansOf(id string) (all []sdktrace.ReadOnlySpan) {
	hash := dedupe.Key{Operation: operation, ID: id}.Hash()
	for _, s := range h.spans.Ended() {
		for _, a := range s.Attributes() {
			if a.Key == "claimonce.key.hash" && a.Value.AsString() == hash {
				all = append(all, s)
			}
		}
	}
	return all
}

// failingLookupRecovery returns a recovery that makes the consumer run a reconciler whose lookups always fail.
func failingLookupRecovery() dedupe.Recovery {
	return reconcile.Lookup(time.Minute, reconcile.Step("pay", workertest.FixedLookup(false, workertest.ErrInjected)))
}
