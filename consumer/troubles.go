package consumer

import (
	"cmp"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/digester"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
)

// troubles are problems with single records.
type troubles struct {
	mu        sync.Mutex
	unwritten map[*job]unwrittenOutcome
	unusable  map[dedupe.Key]time.Time // until when the record counts
}

// An unwrittenOutcome is one that the store keeps rejecting.
type unwrittenOutcome struct {
	since, failedAt time.Time // the first and the latest failure
	err             error
}

// noteUnwritten hears of each failed write of the outcome, and of nil at the end.
func (j *job) noteUnwritten(err error) {
	t := &j.c.troubles
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		delete(t.unwritten, j)
		return
	}
	now := time.Now()
	t.unwritten[j] = unwrittenOutcome{since: cmp.Or(t.unwritten[j].since, now), failedAt: now, err: err}
}

// unusableRecord nacks a message whose claim fails although the store works. It warns once for each record.
func (j *job) unusableRecord(err error) queue.Disposal {
	lease, deliveries := j.route.ledger.Rules().Lease, j.Message.Receives
	if deliveries == 0 { // The broker does not count them.
		deliveries = int(time.Since(j.Message.SentAt) / lease)
	}
	// Deliveries are a lease apart, so a rolling deploy has half an hour to bring a worker that knows the scheme.
	if errors.Is(err, digester.ErrUnknownScheme) && deliveries >= 30 {
		return j.refuse(deadletter.UnknownScheme, err)
	}
	delay := away.AtLeast(lease)
	if j.c.troubles.noteUnusable(j.Event.Key, time.Now().Add(delay+10*time.Minute)) {
		j.route.log.WarnContext(j.Context(), "a record cannot be used, so its message keeps coming back; "+
			"repair the record, finish the upgrade, or list the old fingerprint settings in Fingerprint.Previous",
			"message_id", j.Message.ID, "key_hash", j.KeyHash(), "err", err)
	}
	j.Event.Err = err
	return worker.Nack(delay)
}

func (t *troubles) noteUnusable(key dedupe.Key, until time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forgetUnusableLocked()
	_, known := t.unusable[key]
	if known || len(t.unusable) < 1000 {
		t.unusable[key] = until
	}
	return !known
}

// forgetUnusableLocked forgets the records whose messages have stopped failing here.
func (t *troubles) forgetUnusableLocked() {
	now := time.Now()
	maps.DeleteFunc(t.unusable, func(_ dedupe.Key, until time.Time) bool { return now.After(until) })
}

// countLocked adds the troubles of the chosen operations to their work.
func (t *troubles) countLocked(w *Work, chosen func(operation string) bool) {
	for key := range t.unusable {
		if chosen(key.Operation) {
			w.UnusableRecords++
		}
	}
	var latest time.Time
	for j, u := range t.unwritten {
		if !chosen(j.route.cfg.Operation) {
			continue
		}
		w.Unwritten++
		w.UnwrittenSince = worker.Earliest(w.UnwrittenSince, u.since)
		if u.failedAt.After(latest) {
			latest = u.failedAt
			w.UnwrittenErr = u.err
		}
	}
}
