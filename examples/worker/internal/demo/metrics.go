package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue"
)

// metrics serves the worker's metrics to Prometheus.
type metrics struct {
	*telemetry.Telemetry

	server *http.Server
	mux    *http.ServeMux
	url    string
}

// serveMetrics listens before the worker starts, so that a busy port fails at once.
func serveMetrics(ctx context.Context, o options) (*metrics, error) {
	registry := prometheus.NewRegistry()
	reader, err := exporter.New(exporter.WithRegisterer(registry), exporter.WithoutScopeInfo())
	if err != nil {
		return nil, err
	}
	names := map[string]string{"sqs": telemetry.SQS, "kafka": telemetry.Kafka, "memory": "memory"}
	tel, err := telemetry.New(telemetry.Config{
		System: names[o.source], Destination: defaultQueue,
		MeterProvider: metric.NewMeterProvider(metric.WithReader(reader)),
	})
	if err != nil {
		return nil, err
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", o.metrics)
	if err != nil {
		return nil, fmt.Errorf("-metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	m := &metrics{Telemetry: tel, mux: mux, url: "http://" + l.Addr().String() + "/metrics"}
	m.server = &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	go func() { _ = m.server.Serve(l) }() // ends with close
	return m, nil
}

// watch adds the probes, and the gauges of the consumer and its source.
func (m *metrics) watch(w *consumer.Consumer, source queue.Source) error {
	serveProbes(m.mux, w)
	err := m.Watch(operation, w)
	switch queue := source.(type) {
	case *kafka.Source:
		err = errors.Join(err, telemetry.WatchPartitions(m.Telemetry, queue.Partitions))
	case *sqs.Source:
		err = errors.Join(err, m.WatchBatches("sqs", queue.Batches))
	}
	return err
}

// linger keeps the metrics available after the input is done.
func (m *metrics) linger(ctx context.Context, stderr io.Writer) {
	fmt.Fprintf(stderr, "metrics: %s until interrupted\n", m.url)
	<-ctx.Done()
}

func (m *metrics) close() error { return m.server.Close() }
