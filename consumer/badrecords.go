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
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

const (
	// maxUnknownSchemeDeliveries limits the deliveries of a message whose stored fingerprint (the hash of its request)
	// was computed with settings that this worker does not have. Deliveries are one lease apart, which by default gives
	// a rolling deploy half an hour to start a worker with those settings.
	maxUnknownSchemeDeliveries = 30
	// unusableRecordTTL is how long a record is still reported as unusable after its message is due for redelivery.
	unusableRecordTTL = 10 * time.Minute
	// maxUnusableRecords caps the number of tracked records to bound memory use.
	maxUnusableRecords = 1000
)

// badRecordTracker tracks individual records that fail while the store is otherwise healthy, so that [Health] can
// report them. A record is unusable if it cannot be claimed, which prevents its handler from starting. An outcome is
// unwritten if the handler has finished but the store rejects the write.
type badRecordTracker struct {
	mu        sync.Mutex
	unwritten map[*deliveryTask]failingOutcomeWrite
	unusable  map[dedupe.Key]time.Time // when to stop reporting each record
}

// A failingOutcomeWrite describes an outcome write that the store keeps rejecting.
type failingOutcomeWrite struct {
	since, failedAt time.Time // times of the first and the most recent failure
	err             error
}

// trackUnwrittenOutcome records a failed attempt to write the task's outcome. A final call with a nil err clears the
// entry.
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

// nackUnusableRecord nacks a message whose record cannot be claimed even though the store is healthy. It logs one
// warning per record.
func (t *deliveryTask) nackUnusableRecord(err error) queue.Settlement {
	lease, deliveries := t.route.engine.Rules().Lease, t.Message.ReceiveCount
	if deliveries == 0 { // The broker does not count deliveries, so estimate them from the message's age.
		deliveries = int(time.Since(t.Message.SentAt) / lease)
	}
	if errors.Is(err, payloadhash.ErrUnknownScheme) && deliveries >= maxUnknownSchemeDeliveries {
		return t.deadLetterInvalid(deadletter.UnknownFingerprintScheme, err)
	}
	t.ReportFailure()
	settlement := t.Wait(retrypolicy.Wait{Delay: retrypolicy.JitteredWait(lease, retrypolicy.RandomJitter)})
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

// expireUnusableLocked stops tracking records whose messages have not failed on this worker recently.
func (b *badRecordTracker) expireUnusableLocked() {
	now := time.Now()
	maps.DeleteFunc(b.unusable, func(_ dedupe.Key, until time.Time) bool { return now.After(until) })
}

// addToStatsLocked adds to stats the bad records of every operation for which include returns true.
func (b *badRecordTracker) addToStatsLocked(stats *Stats, include func(operation string) bool) {
	for key := range b.unusable {
		if include(key.Operation) {
			stats.UnusableRecords++
		}
	}
	var latest time.Time
	for t, write := range b.unwritten {
		if !include(t.route.cfg.Operation) {
			continue
		}
		stats.UnwrittenOutcomes++
		stats.UnwrittenSince = optionaltime.Earliest(stats.UnwrittenSince, write.since)
		if write.failedAt.After(latest) {
			latest = write.failedAt
			stats.UnwrittenErr = write.err
		}
	}
}
