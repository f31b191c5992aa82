package consumer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A refusal is why a message can never run. It is dead-lettered, never let through and never silently deleted.
type refusal struct {
	reason string
	err    error
}

func (r *refusal) Error() string {
	if text := r.err.Error(); strings.HasPrefix(text, r.reason) {
		return text
	}
	return r.reason + ": " + r.err.Error()
}
func (r *refusal) Unwrap() error { return r.err }

// identify takes the key from a message, without looking at its body. The key is set as far as it is known even if there is
// a refusal.
func (c *Consumer) identify(m *queue.Message) (dedupe.Key, *refusal) {
	key := dedupe.Key{Tenant: c.cfg.Tenant.fixed, Operation: c.operation}
	if m.Fault != nil { // before the key: whatever is missing is missing because of it
		return key, &refusal{deadletter.MalformedBody, m.Fault}
	}
	if name := c.cfg.Tenant.attribute; name != "" {
		tenant, ok, err := attribute(m, name)
		switch {
		case err != nil:
			return key, &refusal{deadletter.MissingTenant, err}
		case !ok || tenant == "":
			return key, &refusal{deadletter.MissingTenant, &noTenantError{missing(m, name, ", which names its tenant")}}
		}
		key.Tenant = tenant
	}
	id, ok, err := c.keyOf(m)
	switch {
	case err != nil:
		return key, &refusal{deadletter.MalformedKey, err}
	case !ok:
		return key, &refusal{deadletter.MissingKey, missing(m, c.cfg.KeyAttribute, "")}
	}
	key.ID = id
	if err := c.ledger.ValidateKey(key); err != nil {
		if errors.Is(err, dedupe.ErrMissingKey) {
			return key, &refusal{deadletter.MissingKey, err}
		}
		return key, &refusal{deadletter.MalformedKey, err}
	}
	return key, nil
}

// needed names the attributes that identify looks at, and the one of the age.
func (c Config) needed() []string {
	names := []string{c.KeyAttribute, c.OldKeyAttribute, c.Tenant.attribute, c.CreatedAtAttribute}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// missing says more if the source knows more.
func missing(m *queue.Message, name, meaning string) error {
	err := fmt.Errorf("%w: the message has no attribute %s%s", dedupe.ErrMissingKey, name, meaning)
	if m.Hint != "" {
		err = fmt.Errorf("%w; %s", err, m.Hint)
	}
	return err
}

// noTenantError is a missing key to errors.Is, since without its tenant a key names nothing; a reader would look for the key.
type noTenantError struct{ error }

func (e *noTenantError) Error() string {
	return strings.TrimPrefix(e.error.Error(), dedupe.ErrMissingKey.Error()+": ")
}
func (e *noTenantError) Unwrap() error { return e.error }

func (c *Consumer) keyOf(m *queue.Message) (id string, ok bool, err error) {
	if c.cfg.MessageIDAsKey {
		return m.ID, true, nil
	}
	id, ok, err = attribute(m, c.cfg.KeyAttribute)
	if err == nil && !ok && c.cfg.OldKeyAttribute != "" {
		id, ok, err = attribute(m, c.cfg.OldKeyAttribute)
	}
	return id, ok, err
}

// age refuses what is older than records remember: a record of its first run may be gone. accepted: it is, and is run all the same.
func (c *Consumer) age(m *queue.Message, now time.Time) (accepted bool, ref *refusal) {
	made, err := c.createdAt(m)
	if err != nil {
		return false, &refusal{deadletter.MalformedCreated, err}
	}
	rules := c.ledger.Rules()
	if made.After(now.Add(rules.SkewMargin)) && !m.SentAt.IsZero() {
		made = m.SentAt // the producer's clock is fast: a message that stays young would run when its record has expired
	}
	if made.IsZero() { // the broker does not say either
		return false, nil
	}
	err = rules.CheckAge(made, now)
	switch {
	case err == nil:
		return false, nil
	case c.cfg.AcceptOlderThanWindow != "":
		return true, nil
	}
	return false, &refusal{deadletter.OlderThanWindow, err}
}

// agesAgain judges the age of a message that has waited since it came, for a handler or the store: the record of its first run may have expired by now.
func (c *Consumer) agesAgain(h *held) {
	if h.refusal != nil || time.Since(h.received) < c.ledger.Rules().SkewMargin {
		return
	}
	if h.tooOld, h.refusal = c.age(h.m, c.ledger.Now()); h.refusal != nil {
		c.counts.refused.add(h.refusal.reason)
	}
}

func (c *Consumer) createdAt(m *queue.Message) (time.Time, error) {
	text, ok, err := attribute(m, c.cfg.CreatedAtAttribute)
	if err != nil {
		return time.Time{}, err
	}
	if !ok {
		return m.SentAt, nil
	}
	made, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return time.Time{}, fmt.Errorf("attribute %s is no RFC 3339 time such as 2026-01-31T12:00:00Z", c.cfg.CreatedAtAttribute)
	}
	if made.IsZero() { // which means that no time is known: the message would run at any age
		return time.Time{}, fmt.Errorf("attribute %s is the first day of the year 1: its producer sends a time that was never set", c.cfg.CreatedAtAttribute)
	}
	return made, nil
}

// prepare decodes and digests the body. Decoders are the application's code: see contained for one that panics.
func (c *Consumer) prepare(h *held) (run dedupe.Handler, req dedupe.Request, err error) {
	if req, err = c.ledger.Request(h.key, h.m.Body); err != nil {
		return nil, req, err
	}
	h.decoding = true
	run, err = c.handler.prepare(h.m)
	h.decoding = false
	return run, req, err
}

func attribute(m *queue.Message, name string) (value string, ok bool, err error) {
	if value, ok, err = m.Attribute(name); err != nil {
		err = fmt.Errorf("%w: %w", dedupe.ErrMalformedKey, err)
	}
	return value, ok, err
}
