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

// Identify reads a message's key and checks its age. It does not look at the body, and makes no calls.
// If the consumer would refuse the message, Identify says why and returns as much of the key as it found.
func (c *Consumer) Identify(m *queue.Message) (dedupe.Key, *deadletter.Refusal) {
	key, r := c.readKey(m)
	if r == nil {
		_, r = c.checkAge(m)
	}
	return key, r
}

// Attributes names the attributes that Identify reads, the most important first. A copy of a message must keep them.
func (c *Consumer) Attributes() []string {
	names := []string{c.cfg.KeyAttribute, c.cfg.OldKeyAttribute, c.cfg.Tenant.attribute, c.cfg.CreatedAtAttribute}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

func (c *Consumer) readKey(m *queue.Message) (dedupe.Key, *deadletter.Refusal) {
	key := dedupe.Key{Tenant: c.cfg.Tenant.fixed, Operation: c.cfg.Operation}
	if m.Fault != nil { // The fault explains any missing attribute, so it comes first.
		return key, refusal(deadletter.MalformedBody, m.Fault)
	}
	var err error
	if key.Tenant, err = c.cfg.Tenant.read(m); err != nil {
		return key, refusal(deadletter.MissingTenant, err)
	}
	if key.ID, err = c.readKeyID(m); err == nil {
		err = c.ledger.ValidateKey(key)
	}
	if errors.Is(err, dedupe.ErrMissingKey) {
		return key, refusal(deadletter.MissingKey, err)
	}
	return key, refusal(deadletter.MalformedKey, err)
}

func (c *Consumer) readKeyID(m *queue.Message) (string, error) {
	if c.cfg.MessageIDAsKey {
		return m.ID, nil
	}
	id, ok, err := attribute(m, c.cfg.KeyAttribute)
	if !ok && c.cfg.OldKeyAttribute != "" {
		id, ok, err = attribute(m, c.cfg.OldKeyAttribute)
	}
	if !ok {
		err = fmt.Errorf("%w: %s", dedupe.ErrMissingKey, lacks(m, c.cfg.KeyAttribute))
	}
	return id, err
}

// checkAge refuses a message that is older than the window, because the record of an earlier run may have expired.
// accepted means that it is that old, but AcceptOlderThanWindow lets it run.
func (c *Consumer) checkAge(m *queue.Message) (accepted bool, r *deadletter.Refusal) {
	created, err := createdAt(m, c.cfg.CreatedAtAttribute)
	if err != nil || created.IsZero() {
		return false, refusal(deadletter.MalformedCreated, err)
	}
	rules, now := c.ledger.Rules(), c.ledger.Now()
	if created.After(now.Add(rules.SkewMargin)) && !m.SentAt.IsZero() {
		created = m.SentAt // The producer's clock is fast, so the message would look young for too long.
	}
	if err = rules.CheckAge(created, now); err != nil && c.cfg.AcceptOlderThanWindow != "" {
		return true, nil
	}
	return false, refusal(deadletter.OlderThanWindow, err)
}

func createdAt(m *queue.Message, name string) (time.Time, error) {
	text, ok, err := attribute(m, name)
	if !ok || err != nil {
		return m.SentAt, err
	}
	t, err := time.Parse(time.RFC3339, text)
	switch {
	case err != nil:
		return t, fmt.Errorf("attribute %s is not an RFC 3339 time such as 2026-01-31T12:00:00Z", name)
	case t.IsZero(): // Zero means "age unknown", so the message would run at any age.
		return t, fmt.Errorf("attribute %s is the first day of the year 1: the producer's time was never set", name)
	}
	return t, nil
}

func attribute(m *queue.Message, name string) (value string, ok bool, err error) {
	if value, ok, err = m.Attribute(name); err != nil {
		err = fmt.Errorf("%w: %w", dedupe.ErrMalformedKey, err)
	}
	return value, ok, err
}

func lacks(m *queue.Message, attribute string) string {
	return strings.TrimSuffix("the message has no attribute "+attribute+"; "+m.Hint, "; ")
}

// refusal returns nil if err is nil.
func refusal(reason string, err error) *deadletter.Refusal {
	if err == nil {
		return nil
	}
	return &deadletter.Refusal{Reason: reason, Err: err}
}
