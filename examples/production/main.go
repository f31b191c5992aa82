// Command production is a Kafka worker with metrics, traces and probes. See README.md for how to deploy it.
package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Shutdown takes up to drainTimeout + flushTimeout, plus 13 seconds if calls hang. If you raise either constant,
// also raise terminationGracePeriodSeconds in worker.yaml.
const (
	drainTimeout = 15 * time.Second // how long running handlers have to finish after SIGTERM
	flushTimeout = time.Second      // how long to wait for the remaining spans to be exported
)

// Email is the body of a message.
type Email struct {
	To string `json:"to"`
}

func sendMail(context.Context, Email) error { return nil } // Call your mail service here.

func main() {
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	slog.SetDefault(log)
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:9464")) //nolint:noctx // Doesn't block.
	if err == nil {
		err = run(listener, sendMail)
	}
	if err != nil {
		log.Error("the worker failed", "err", err)
		os.Exit(1)
	}
}

func run(listener net.Listener, send func(context.Context, Email) error) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	metrics, metricsErr := prometheus.New(prometheus.WithoutScopeInfo())
	spans, spansErr := otlptracehttp.New(ctx) // The exporter reads OTEL_EXPORTER_OTLP_ENDPOINT.
	if err := errors.Join(metricsErr, spansErr); err != nil {
		return err
	}
	traces := trace.NewTracerProvider(trace.WithBatcher(spans))
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		_ = traces.Shutdown(ctx) // Losing spans should not make the worker exit with an error.
	}()
	tel, err := telemetry.New(telemetry.Config{
		System: telemetry.Kafka, Destination: "mail",
		MeterProvider: metric.NewMeterProvider(metric.WithReader(metrics)), TracerProvider: traces,
	})
	if err != nil {
		return err
	}

	worker, err := tel.NewConsumer(consumer.Config{
		Operation: "welcome-mail",
		Source: kafka.Topic("mail", kafka.Config{ // Add TLS and SASL in Options.
			Brokers: strings.Split(os.Getenv("KAFKA_BROKERS"), ","), Group: "welcome-mail", DeadLetter: "mail-dlq",
		}),
		Store:        dynamo.Table("claimonce"),
		Handler:      consumer.Job(send),
		Recovery:     dedupe.AtLeastOnce(),
		DrainTimeout: drainTimeout,
	})
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.Handler())
	mux.Handle("/", consumer.Probes(worker))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	go func() { _ = server.Serve(listener) }() // If Serve fails, so does the liveness probe.
	return worker.Run(ctx)
}
