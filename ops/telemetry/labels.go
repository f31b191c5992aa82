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
	partKey        = attribute.Key("claimonce.part")
	leftToKey      = attribute.Key("claimonce.left_to")
)

// labels are the values of one series; empty ones are left out.
type labels struct {
	operation, tenant, outcome, disposition, reason, event, from, to, kind, errorType string

	messaging bool // add the conventional messaging attributes
}

// options caches the attributes of a series, so that counting allocates nothing.
type options struct {
	add    []metric.AddOption
	record []metric.RecordOption
}

// maxSeries bounds the cache. Further series are still recorded, but their options are rebuilt each time.
const maxSeries = 20_000

type cache struct {
	mu      sync.RWMutex
	made    map[labels]*options
	tenants map[string]bool
}

// of gives the options of a series.
func (t *Telemetry) of(l labels) *options {
	t.cache.mu.RLock()
	o := t.cache.made[l]
	t.cache.mu.RUnlock()
	if o != nil {
		return o
	}
	set := metric.WithAttributeSet(attribute.NewSet(t.attributes(l)...))
	o = &options{add: []metric.AddOption{set}, record: []metric.RecordOption{set}}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	if len(t.cache.made) < maxSeries {
		t.cache.made[l] = o
	}
	return o
}

func (t *Telemetry) attributes(l labels) []attribute.KeyValue {
	var all []attribute.KeyValue
	if l.messaging {
		all = append(all, t.messaging...)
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

// noRoute is the operation's label of all messages that ask for no known operation.
// Their own type must not be a label, because producers can invent any number.
const noRoute = "(no route)"

func operationLabel(operation string) string { return cmp.Or(operation, noRoute) }

// otherTenants is the label for tenants beyond Config.Tenants.
const otherTenants = "other"

// tenant returns a tenant's label. Only the first tenants get their own, because producers can invent any number.
func (t *Telemetry) tenant(name string) string {
	if t.cfg.Tenants == 0 || name == "" {
		return ""
	}
	t.cache.mu.RLock()
	known, full := t.cache.tenants[name], len(t.cache.tenants) >= t.cfg.Tenants
	t.cache.mu.RUnlock()
	switch {
	case known:
		return name
	case full:
		return otherTenants
	}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	if len(t.cache.tenants) >= t.cfg.Tenants && !t.cache.tenants[name] {
		return otherTenants
	}
	t.cache.tenants[name] = true
	return name
}
