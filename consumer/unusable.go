package consumer

import (
	"errors"
	"maps"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/queue"
)

const (
	// unusableMemory is how long a record counts as unusable after its message was due again.
	unusableMemory = 10 * time.Minute
	// maxUnusable bounds the memory. Further records are not counted, and cause a warning on each delivery.
	maxUnusable = 1000
	// schemeDeliveries is how often a message looks for a worker that knows its record's fingerprint settings.
	// Deliveries are a lease apart, so a rolling deploy has half an hour by default.
	schemeDeliveries = 30
)

// unusableRecord hands back a message whose claim fails although the store works. It warns once for each record.
func (r *run) unusableRecord(h *held, err error) decision {
	if errors.Is(err, fingerprint.ErrUnknownScheme) && r.waitedForDeploy(h.m) {
		return refuse(&refusal{deadletter.UnknownScheme, err})
	}
	delay := busyDelay(r.c.ledger.Rules().Lease, 0)
	if r.c.health.noteUnusable(h.id, time.Now().Add(delay+unusableMemory)) {
		r.c.cfg.Logger.WarnContext(h.valued(r.work), "a record cannot be used, so its message keeps coming back; "+
			"repair the record, finish the upgrade, or list the old fingerprint settings in Fingerprint.Previous",
			"operation", r.c.operation, "message_id", h.m.ID, "key_hash", hashOf(h.key), "err", err)
	}
	return decision{disposition: queue.Nacked, delay: delay, err: err}
}

func (r *run) waitedForDeploy(m *queue.Message) bool {
	if m.Receives == 0 { // The broker does not count deliveries.
		return time.Since(m.SentAt)/schemeDeliveries >= r.c.ledger.Rules().Lease
	}
	return m.Receives >= schemeDeliveries
}

func (h *health) noteUnusable(id string, until time.Time) (first bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unusable == nil {
		h.unusable = map[string]time.Time{}
	}
	n := h.countUnusableLocked()
	_, known := h.unusable[id]
	if known || n < maxUnusable {
		h.unusable[id] = until
	}
	return !known
}

// countUnusableLocked first forgets the records whose messages have stopped failing here.
func (h *health) countUnusableLocked() int {
	now := time.Now()
	maps.DeleteFunc(h.unusable, func(_ string, until time.Time) bool { return now.After(until) })
	return len(h.unusable)
}
