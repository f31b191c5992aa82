package consumer

import (
	"cmp"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/digester"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
)

// troubles are problems with single records.
type troubles struct {
	mu           sync.Mutex
	unwritten    map[*job]time.Time // since when
	unwrittenErr error
	unusable     map[string]time.Time // by store id: until when the record counts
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
	t.unwritten[j], t.unwrittenErr = cmp.Or(t.unwritten[j], time.Now()), err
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
	if j.c.troubles.noteUnusable(j.Key, time.Now().Add(delay+10*time.Minute)) {
		j.route.log.WarnContext(j.Context(), "a record cannot be used, so its message keeps coming back; "+
			"repair the record, finish the upgrade, or list the old fingerprint settings in Fingerprint.Previous",
			"message_id", j.Message.ID, "key_hash", j.KeyHash(), "err", err)
	}
	j.Event.Err = err
	return worker.Nack(delay)
}

func (t *troubles) noteUnusable(id string, until time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.countUnusableLocked()
	_, known := t.unusable[id]
	if known || n < 1000 {
		t.unusable[id] = until
	}
	return !known
}

// countUnusableLocked first forgets the records whose messages have stopped failing here.
func (t *troubles) countUnusableLocked() int {
	now := time.Now()
	maps.DeleteFunc(t.unusable, func(_ string, until time.Time) bool { return now.After(until) })
	return len(t.unusable)
}
