package telemetry

import (
	"context"
	"log/slog"

	"go.opentelemetry.io/otel/trace"

	"github.com/claimonce/claimonce/dedupe"
)

// log writes an event for each change of state and each answered duplicate.
// Its field names must match package audit and docs/operations.md.
func (t *Telemetry) log(ctx context.Context, o dedupe.Observation) {
	replayed := o.Outcome == dedupe.OutcomeReplay || o.Outcome == dedupe.OutcomeFailed
	if t.cfg.Logger == nil || o.From == o.To && !replayed || !t.cfg.Logger.Enabled(ctx, slog.LevelInfo) {
		return
	}
	attrs := make([]slog.Attr, 0, 14)
	text := func(name, value string) {
		if value != "" {
			attrs = append(attrs, slog.String(name, value))
		}
	}
	text("tenant", o.Key.Tenant)
	text("operation", o.Key.Operation)
	text("key_hash", o.Key.Hash())
	text("fingerprint", o.Fingerprint)
	text("event", o.Event)
	text("from", o.From.String())
	text("to", o.To.String())
	text("outcome", o.Outcome.String())
	attrs = append(attrs, slog.Bool("replayed", replayed), slog.Int("attempt", o.Attempt))
	if o.Status != 0 {
		attrs = append(attrs, slog.Int("status", o.Status))
	}
	if o.Duration != 0 {
		attrs = append(attrs, slog.Int64("duration_ns", o.Duration.Nanoseconds()))
	}
	if s := trace.SpanContextFromContext(ctx); s.IsValid() {
		attrs = append(attrs,
			slog.String("trace_id", s.TraceID().String()), slog.String("span_id", s.SpanID().String()))
	}
	t.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "operation", attrs...)
}
