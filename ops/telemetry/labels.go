package telemetry

import (
	"cmp"
	"sync"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
)

// These attributes have few values each, and never hold keys or message ids.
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

// seriesLabels are the values of one series; empty ones are left out.
type seriesLabels struct {
	operation, tenant, outcome, disposition, reason, event, from, to, kind, errorType string

	messaging bool // add the conventional messaging attributes
}

// cachedMetricOptions caches the attributes of a series, so that counting allocates nothing.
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

// metricOptionsFor gives the options of a series.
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
	var all []attribute.KeyValue
	if l.messaging {
		all = append(all, t.messagingAttrs...)
	}
	for _, a := range []attribute.KeyValue{
		operationKey.String(l.operation), tenantKey.String(l.tenant), outcomeKey.String(l.outcome),
		dispositionKey.String(l.disposition), reasonKey.String(l.reason), eventKey.String(l.event),
		fromKey.String(l.from), toKey.String(l.to), kindKey.String(l.kind),
		semconv.ErrorTypeKey.String(l.errorType),
	} {
		if a.Value.AsString() != "" {
			all = append(all, a)
		}
	}
	return all
}

// noRouteLabel is the operation's label of all messages that ask for no known operation.
// Their own type must not be a label, because producers can invent any number.
const noRouteLabel = "(no route)"

func operationLabel(operation string) string { return cmp.Or(operation, noRouteLabel) }

// otherTenantsLabel is the label for tenants beyond Config.MaxTenants.
const otherTenantsLabel = "other"

// tenantLabel returns a tenant's label. Only the first tenants get their own, because producers can invent any number.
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
