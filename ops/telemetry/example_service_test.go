package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// This example instruments a service that has no consumer, such as an HTTP server. Without these calls, no alert fires
// when an operation gets stuck.
func ExampleTelemetry_InstrumentDedupe() {
	metrics := sdkmetric.NewManualReader()
	tel, err := telemetry.New(telemetry.Config{
		System: "http", MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(metrics)),
	})
	if err != nil {
		log.Fatal(err)
	}
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
	client, err := dedupe.NewClient(memstore.New(), tel.InstrumentDedupe(dedupe.Config{Sender: sender}))
	if err != nil {
		log.Fatal(err)
	}
	reconciler, err := reconcile.New(client, "checkout", dedupe.AtMostOnce(),
		tel.InstrumentReconciler(reconcile.Config{}))
	if err != nil {
		log.Fatal(err)
	}
	relay, err := outbox.NewRelay(client, "checkout")
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(tel.WatchReconciler("checkout", reconciler), tel.WatchRelay(relay)); err != nil {
		log.Fatal(err)
	}
	// Now run the reconciler and the relay, and serve requests.

	fmt.Println(isExported(metrics, "claimonce.attention.read.age"))
	// Output: true
}

// This example exports an audit trail's metrics so that you can alert on dropped entries.
func ExampleTelemetry_WatchAudit() {
	metrics := sdkmetric.NewManualReader()
	tel, err := telemetry.New(telemetry.Config{
		System: telemetry.SQS, MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(metrics)),
	})
	if err != nil {
		log.Fatal(err)
	}
	trail, err := audit.New(new(audit.Memory), audit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	if err := tel.WatchAudit(trail); err != nil {
		log.Fatal(err)
	}
	fmt.Println(isExported(metrics, "claimonce.audit.entries"))

	if err := trail.Close(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Output: true
}

// isExported collects the metrics and reports whether one of them has the given name.
func isExported(metrics sdkmetric.Reader, name string) bool {
	var all metricdata.ResourceMetrics
	if err := metrics.Collect(context.Background(), &all); err != nil {
		log.Fatal(err)
	}
	return slices.ContainsFunc(all.ScopeMetrics[0].Metrics, func(m metricdata.Metrics) bool { return m.Name == name })
}
