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
	// because each name adds series.
	//
	// The default is none.
	Destination string

	// MaxTenants splits the counters by tenant. Set it to see whose messages fail. This many tenants get their own
	// series, in order of arrival, and the rest count as "other". It may be at most 1,000.
	//
	// By default tenants are not told apart.
	MaxTenants int
	// NewRootSpans starts a trace for each delivery, and links it to the producer's trace. Use it if messages are
	// queued for a long time.
	//
	// By default a delivery continues the producer's trace.
	NewRootSpans bool

	// Logger gets an Info event for each change of state and each skipped duplicate. Set it to follow an operation in
	// your logs. docs/metrics.md lists the fields.
	//
	// By default there are no such events.
	Logger *slog.Logger

	// MeterProvider receives the metrics.
	//
	// The default is OpenTelemetry's global one.
	MeterProvider metric.MeterProvider
	// TracerProvider receives the spans.
	//
	// The default is OpenTelemetry's global one.
	TracerProvider trace.TracerProvider
	// Propagator reads a trace from a message's attributes, and writes it to outbox messages. Set it if your producers
	// use another format.
	//
	// The default is W3C's traceparent and tracestate.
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
