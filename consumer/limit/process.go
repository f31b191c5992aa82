package limit

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

const (
	// maxWaiting bounds the messages that wait inside a worker, because other tenants' messages need the room.
	maxWaiting = 5
	// maxWait bounds such a wait. It saves a redelivery, of which a queue may allow only a few.
	maxWait = 10 * time.Second
)

// Limit implements [consumer.KeyLimiter].
func (k *Keys) Limit(next consumer.Process) consumer.Process {
	room := &waitingRoom{keys: k}
	return func(j *consumer.Job) queue.Disposal {
		tenant := j.Event.Key.Tenant
		if j.Event.Limited { // It has waited for its reservation.
			return next(j)
		}
		if k.Free(tenant) || hasRecord(j) {
			j.OnClaimed = func(rec dedupe.Record) {
				if rec.CreatedAt.Equal(rec.ClaimedAt) {
					k.Made(tenant)
				}
			}
			return next(j)
		}
		j.Event.Limited, j.OnClaimed = true, nil
		wait, reserved := room.reserve(tenant)
		if reserved {
			return queue.Postpone(wait)
		}
		// The shortest delay doubles with each delivery, to keep redeliveries few.
		least := retry.Doubled(2*time.Second, time.Hour, j.Message.Receives-1)
		return queue.Nack(retry.Spread(max(min(wait, time.Hour), least)))
	}
}

// hasRecord lets duplicates and retries pass. If the store fails, it leaves the problem to the claim.
func hasRecord(j *consumer.Job) bool {
	ctx, cancel := context.WithTimeout(j.Context(), 5*time.Second)
	defer cancel()
	rec, err := j.Ledger.Load(ctx, j.Event.Key)
	return err != nil || rec.State != dedupe.StateAbsent
}

// A waitingRoom tracks the messages that wait inside one worker.
type waitingRoom struct {
	keys  *Keys
	mu    sync.Mutex
	until [maxWaiting]time.Time
}

func (r *waitingRoom) reserve(tenant string) (wait time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	seat := slices.IndexFunc(r.until[:], func(t time.Time) bool { return !t.After(now) })
	if seat < 0 {
		return r.keys.Reserve(tenant, 0)
	}
	if wait, ok = r.keys.Reserve(tenant, maxWait); ok {
		r.until[seat] = now.Add(wait)
	}
	return wait, ok
}
