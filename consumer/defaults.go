package consumer

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

func (c Config) withDefaults(source queue.Traits, h Handler) Config {
	c.KeyAttribute = cmp.Or(c.KeyAttribute, queue.DefaultKeyAttribute)
	c.CreatedAtAttribute = cmp.Or(c.CreatedAtAttribute, queue.DefaultCreatedAtAttribute)
	c.Backoff = cmp.Or(c.Backoff, time.Second)
	c.BackoffMax = cmp.Or(c.BackoffMax, max(10*time.Minute, c.Backoff))
	c.PendingBackoff = cmp.Or(c.PendingBackoff, 30*time.Second)
	c.PendingBackoffMax = cmp.Or(c.PendingBackoffMax, max(time.Hour, c.PendingBackoff))
	c.PendingBound = cmp.Or(c.PendingBound, source.PendingBound, 24*time.Hour)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Reconcile.Logger = cmp.Or(c.Reconcile.Logger, c.Logger)
	c.Drain = cmp.Or(c.Drain, 25*time.Second)
	if c.Reconciler != nil && c.Drain > 0 {
		c.Reconcile.Drain = cmp.Or(c.Reconcile.Drain, min(c.Drain, 20*time.Second))
	}

	l := &c.Ledger
	l.OnAbandoned = cmp.Or(l.OnAbandoned, c.OnAbandoned)
	l.DownstreamMemory = cmp.Or(l.DownstreamMemory, c.DownstreamMemory)
	l.Window = cmp.Or(l.Window, source.Window)
	l.OutcomeTimeout = cmp.Or(l.OutcomeTimeout, 5*time.Second)
	l.Logger = cmp.Or(l.Logger, c.Logger)
	// Volatile and Select imply a JSON body, whoever decodes it.
	if f := &l.Fingerprint; h.format == fingerprint.Raw && len(f.Volatile) == 0 && f.Select == "" {
		f.Format = fingerprint.Raw
	}
	return c
}

func (c Config) problems(operation string) (p setting.Problems) {
	err := dedupe.Key{Tenant: c.Tenant.fixed, Operation: operation, ID: "k"}.Validate("")
	p.If(operation == "", "the operation name is empty; name the work, for example refund")
	p.If(operation != "" && err != nil, "no key can have this operation and tenant: %w", err)
	// An unset variable must not make all tenants share one scope.
	p.If(c.Tenant.unnamed, "Tenant is set to an empty name; leave Tenant out for a system of one tenant")
	p.If(c.MessageIDAsKey && (c.KeyAttribute != queue.DefaultKeyAttribute || c.OldKeyAttribute != ""),
		"MessageIDAsKey excludes KeyAttribute and OldKeyAttribute")

	p.Duration("Backoff", c.Backoff)
	p.Duration("BackoffMax", c.BackoffMax)
	p.Duration("PendingBackoff", c.PendingBackoff)
	p.Duration("PendingBackoffMax", c.PendingBackoffMax)
	p.Duration("PendingBound", c.PendingBound)
	p.If(c.BackoffMax < c.Backoff, "BackoffMax (%v) is below Backoff (%v)", c.BackoffMax, c.Backoff)
	p.If(c.PendingBackoffMax < c.PendingBackoff,
		"PendingBackoffMax (%v) is below PendingBackoff (%v)", c.PendingBackoffMax, c.PendingBackoff)
	p.If(c.PendingGroups > PendingSkip, "PendingGroups is %v; it must be PendingBlock or PendingSkip", c.PendingGroups)

	p.If(c.Reconciler == nil && (c.Reconcile.AskAfter != 0 || c.Reconcile.ProviderTimeout != 0),
		"Reconcile is set without a Reconciler")
	p.If(c.Drain > 0 && c.Reconcile.Drain > c.Drain,
		"Reconcile.Drain (%v) is above Drain (%v), so a stop would not wait for it", c.Reconcile.Drain, c.Drain)
	const differ = "Ledger.%[1]s (%[2]v) and %[1]s (%[3]v) differ; set the latter only"
	p.If(c.OnAbandoned != 0 && c.OnAbandoned != c.Ledger.OnAbandoned,
		differ, "OnAbandoned", c.Ledger.OnAbandoned, c.OnAbandoned)
	p.If(c.DownstreamMemory != 0 && c.DownstreamMemory != c.Ledger.DownstreamMemory,
		differ, "DownstreamMemory", c.Ledger.DownstreamMemory, c.DownstreamMemory)
	return p
}
