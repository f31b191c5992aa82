package consumer

import (
	"cmp"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/payloadhash"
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
	unwritten map[*deliveryTask]failingOutcomeWrite
	unusable  map[dedupe.Key]time.Time // until when the record counts
}

// A failingOutcomeWrite is one that the store keeps rejecting.
type failingOutcomeWrite struct {
	since, failedAt time.Time // the first and the latest failure
	err             error
}

// trackUnwrittenOutcome is called for each failed write of the outcome, and with nil at the end.
func (t *deliveryTask) trackUnwrittenOutcome(err error) {
	if err != nil {
		t.SuspectStoreOutage()
	}
	b := &t.c.badRecords
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		delete(b.unwritten, t)
		return
	}
	now := time.Now()
	b.unwritten[t] = failingOutcomeWrite{since: cmp.Or(b.unwritten[t].since, now), failedAt: now, err: err}
}

// nackUnusableRecord nacks a message whose claim fails although the store works. It warns once for each record.
func (t *deliveryTask) nackUnusableRecord(err error) queue.Settlement {
	lease, deliveries := t.route.engine.Rules().Lease, t.Message.ReceiveCount
	if deliveries == 0 { // The broker does not count them.
		deliveries = int(time.Since(t.Message.SentAt) / lease)
	}
	if errors.Is(err, payloadhash.ErrUnknownScheme) && deliveries >= maxUnknownSchemeDeliveries {
		return t.deadLetterInvalid(deadletter.UnknownFingerprintScheme, err)
	}
	t.ReportFailure()
	settlement := t.RetryLater(retrypolicy.JitteredWait(lease, retrypolicy.RandomJitter))
	if t.c.badRecords.markUnusable(t.Event.Key, time.Now().Add(settlement.Delay+unusableRecordTTL)) {
		t.route.log.WarnContext(t.Context(), "a record cannot be used, so its message cannot run; "+
			"repair the record, finish the upgrade, or list the old fingerprint settings in Fingerprint.Previous",
			"message_id", t.Message.ID, t.KeyAttr(), "err", err)
	}
	t.Event.Err = err
	return settlement
}

func (b *badRecordTracker) markUnusable(key dedupe.Key, until time.Time) (first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expireUnusableLocked()
	_, known := b.unusable[key]
	if known || len(b.unusable) < maxUnusableRecords {
		b.unusable[key] = until
	}
	return !known
}

// expireUnusableLocked forgets the records whose messages have stopped failing here.
func (b *badRecordTracker) expireUnusableLocked() {
	now := time.Now()
	maps.DeleteFunc(b.unusable, func(_ dedupe.Key, until time.Time) bool { return now.After(until) })
}

// addToStatsLocked adds the bad records of the chosen operations to their stats.
func (b *badRecordTracker) addToStatsLocked(w *Stats, chosen func(operation string) bool) {
	for key := range b.unusable {
		if chosen(key.Operation) {
			w.UnusableRecords++
		}
	}
	var latest time.Time
	for t, u := range b.unwritten {
		if !chosen(t.route.cfg.Operation) {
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
