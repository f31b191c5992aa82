package consumer

import (
	"cmp"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/idempotency/payloadhash"
	"github.com/claimonce/claimonce/internal/stdext/optionaltime"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

const (
	// maxUnknownSchemeDeliveries limits the deliveries of a message whose stored fingerprint (the hash of its request)
	// was made with settings that this worker lacks. They are a lease apart, so a rolling deploy has half an hour to
	// bring a worker with those settings.
	maxUnknownSchemeDeliveries = 30
	// unusableRecordTTL is how long a record still counts as unusable after its message was due to return.
	unusableRecordTTL = 10 * time.Minute
	// maxUnusableRecords limits the memory.
	maxUnusableRecords = 1000
)

// badRecordTracker tracks single records that fail although the store works, for [Health]. A record is
// unusable if its claim fails, so that no handler starts. An outcome is unwritten if its handler has finished, but
// the store rejects the write.
type badRecordTracker struct {
	mu        sync.Mutex
	unwritten map[*deliveryJob]failingOutcomeWrite
	unusable  map[dedupe.Key]time.Time // until when the record counts
}

// A failingOutcomeWrite is one that the store keeps rejecting.
type failingOutcomeWrite struct {
	since, failedAt time.Time // the first and the latest failure
	err             error
}

// trackUnwrittenOutcome is called for each failed write of the outcome, and with nil at the end.
func (j *deliveryJob) trackUnwrittenOutcome(err error) {
	t := &j.c.badRecords
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		delete(t.unwritten, j)
		return
	}
	now := time.Now()
	t.unwritten[j] = failingOutcomeWrite{since: cmp.Or(t.unwritten[j].since, now), failedAt: now, err: err}
}

// nackUnusableRecord nacks a message whose claim fails although the store works. It warns once for each record.
func (j *deliveryJob) nackUnusableRecord(err error) queue.Settlement {
	lease, deliveries := j.route.engine.Rules().Lease, j.Message.ReceiveCount
	if deliveries == 0 { // The broker does not count them.
		deliveries = int(time.Since(j.Message.SentAt) / lease)
	}
	if errors.Is(err, payloadhash.ErrUnknownScheme) && deliveries >= maxUnknownSchemeDeliveries {
		return j.deadLetterInvalid(deadletter.UnknownFingerprintScheme, err)
	}
	settlement := j.RetryLater(retrypolicy.JitteredAtLeast(lease))
	if j.c.badRecords.markUnusable(j.Event.Key, time.Now().Add(settlement.Delay+unusableRecordTTL)) {
		j.route.log.WarnContext(j.Context(), "a record cannot be used, so its message cannot run; "+
			"repair the record, finish the upgrade, or list the old fingerprint settings in Fingerprint.Previous",
			"message_id", j.Message.ID, j.KeyAttr(), "err", err)
	}
	j.Event.Err = err
	return settlement
}

func (t *badRecordTracker) markUnusable(key dedupe.Key, until time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireUnusableLocked()
	_, known := t.unusable[key]
	if known || len(t.unusable) < maxUnusableRecords {
		t.unusable[key] = until
	}
	return !known
}

// expireUnusableLocked forgets the records whose messages have stopped failing here.
func (t *badRecordTracker) expireUnusableLocked() {
	now := time.Now()
	maps.DeleteFunc(t.unusable, func(_ dedupe.Key, until time.Time) bool { return now.After(until) })
}

// addToStatsLocked adds the bad records of the chosen operations to their stats.
func (t *badRecordTracker) addToStatsLocked(w *Stats, chosen func(operation string) bool) {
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
		w.UnwrittenOutcomes++
		w.UnwrittenSince = optionaltime.Earliest(w.UnwrittenSince, u.since)
		if u.failedAt.After(latest) {
			latest = u.failedAt
			w.UnwrittenErr = u.err
		}
	}
}
