package telemetry

import (
	"cmp"
	"sync"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
)

// These attributes have low cardinality and never contain idempotency keys or message IDs.
const (
	operationKey   = attribute.Key("claimonce.operation")
	tenantKey      = attribute.Key("claimonce.tenant")
	outcomeKey     = attribute.Key("claimonce.outcome")
	dispositionKey = attribute.Key("claimonce.disposition")
	reasonKey      = attribute.Key("claimonce.reason")
	eventKey       = attribute.Key("claimonce.event")
	fromKey        = attribute.Key("claimonce.from")
	toKey          = attribute.Key("claimonce.to")
	kindKey        = attribute.Key("claimonce.kind")
	componentKey   = attribute.Key("claimonce.component")
	assigneeKey    = attribute.Key("claimonce.assignee")
)

// seriesLabels holds the label values that identify a series. Empty values are omitted.
type seriesLabels struct {
	operation, tenant, outcome, disposition, reason, event, from, to, kind, errorType string

	messaging bool // whether to add OpenTelemetry's standard messaging attributes
}

// cachedMetricOptions holds the prebuilt options of a series so that recording a measurement does not allocate.
type cachedMetricOptions struct {
	add    []metric.AddOption
	record []metric.RecordOption
}

// maxCachedSeries bounds the cache. Further series are still recorded, but their options are rebuilt each time.
const maxCachedSeries = 20_000

type seriesCache struct {
	mu       sync.RWMutex
	byLabels map[seriesLabels]*cachedMetricOptions
	tenants  map[string]bool
}

// metricOptionsFor returns the measurement options for the series l, building and caching them on first use.
func (t *Telemetry) metricOptionsFor(l seriesLabels) *cachedMetricOptions {
	t.cache.mu.RLock()
	o := t.cache.byLabels[l]
	t.cache.mu.RUnlock()
	if o != nil {
		return o
	}
	set := metric.WithAttributeSet(attribute.NewSet(t.attributes(l)...))
	o = &cachedMetricOptions{add: []metric.AddOption{set}, record: []metric.RecordOption{set}}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	if len(t.cache.byLabels) < maxCachedSeries {
		t.cache.byLabels[l] = o
	}
	return o
}

func (t *Telemetry) attributes(l seriesLabels) []attribute.KeyValue {
	var attrs []attribute.KeyValue
	if l.messaging {
		attrs = append(attrs, t.messagingAttrs...)
	}
	for _, a := range []attribute.KeyValue{
		operationKey.String(l.operation), tenantKey.String(l.tenant), outcomeKey.String(l.outcome),
		dispositionKey.String(l.disposition), reasonKey.String(l.reason), eventKey.String(l.event),
		fromKey.String(l.from), toKey.String(l.to), kindKey.String(l.kind),
		semconv.ErrorTypeKey.String(l.errorType),
	} {
		if a.Value.AsString() != "" {
			attrs = append(attrs, a)
		}
	}
	return attrs
}

// noRouteLabel is the operation label for messages that match no known operation. The message type can't be used
// instead, because producers control it and its cardinality is unbounded.
const noRouteLabel = "(no route)"

func operationLabel(operation string) string { return cmp.Or(operation, noRouteLabel) }

// otherTenantsLabel is the label for tenants beyond Config.MaxTenants.
const otherTenantsLabel = "other"

// tenantLabel returns the label value for a tenant. Only the first MaxTenants tenants are labeled by name, because
// producers can send an unbounded number of tenant names.
func (t *Telemetry) tenantLabel(name string) string {
	if t.cfg.MaxTenants == 0 || name == "" {
		return ""
	}
	t.cache.mu.RLock()
	known, full := t.cache.tenants[name], len(t.cache.tenants) >= t.cfg.MaxTenants
	t.cache.mu.RUnlock()
	switch {
	case known:
		return name
	case full:
		return otherTenantsLabel
	}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	if len(t.cache.tenants) >= t.cfg.MaxTenants && !t.cache.tenants[name] {
		return otherTenantsLabel
	}
	t.cache.tenants[name] = true
	return name
}
