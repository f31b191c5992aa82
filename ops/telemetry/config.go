package telemetry

import (
	"errors"
	"log/slog"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/internal/stdext/configcheck"
)

// instrumentationScope is the name of the instrumentation scope.
const instrumentationScope = "github.com/claimonce/claimonce/ops/telemetry"

// Values for [Config.System], from OpenTelemetry's semantic conventions.
const (
	SQS   = "aws.sqs"
	Kafka = "kafka"
)

// Config holds the settings of a [Telemetry]. The zero value of every field but System means its default.
type Config struct {
	// System names where messages come from: [SQS], [Kafka], or another name. Required.
	System string
	// Destination names the queue or topic in spans and metrics. Leave it empty if each process or tenant has its own,
	// because each name adds series. Default: none.
	Destination string

	// MaxTenants splits the counters by tenant. Set it to see whose messages fail. Default: tenants are not told apart.
	// This many tenants get their own series, in order of arrival, and the rest count as "other". At most 1,000.
	MaxTenants int
	// NewRootSpans starts a trace for each delivery and links it to the producer's trace. Use it if messages are queued
	// for a long time. Default: a delivery continues the producer's trace.
	NewRootSpans bool

	// Logger gets an Info event for each change of state and each skipped duplicate. Set it to follow an operation in
	// your logs. Default: no events. docs/metrics.md lists the fields.
	Logger *slog.Logger

	// MeterProvider receives the metrics. Default: OpenTelemetry's global one.
	MeterProvider metric.MeterProvider
	// TracerProvider receives the spans. Default: OpenTelemetry's global one.
	TracerProvider trace.TracerProvider
	// Propagator reads a trace from a message's attributes, and writes it to outbox messages. Set it if your
	// producers use another format. Default: W3C's traceparent and tracestate.
	Propagator propagation.TextMapPropagator
}

func (c Config) withDefaults() Config {
	if c.MeterProvider == nil {
		c.MeterProvider = otel.GetMeterProvider()
	}
	if c.TracerProvider == nil {
		c.TracerProvider = otel.GetTracerProvider()
	}
	if c.Propagator == nil {
		c.Propagator = propagation.TraceContext{}
	}
	return c
}

// maxTenantLabels stays below the SDK's limit of about 2,000 series for each instrument.
const maxTenantLabels = 1000

func (c Config) validate() error {
	var p configcheck.Problems
	p.AddIf(c.System == "", "System is empty; name where messages come from, for example telemetry.SQS")
	p.AddIf(c.MaxTenants < 0 || c.MaxTenants > maxTenantLabels, "MaxTenants is %d; it must be from 0 to %d",
		c.MaxTenants,
		maxTenantLabels)
	return errors.Join(p...)
}
