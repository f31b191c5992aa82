package outbox

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// tries is a relay's memory of the keys that still wait. It is not stored: losing it costs only a few more copies.
type tries struct {
	mu   sync.Mutex
	last map[dedupe.Key]try
}

type try struct {
	at       time.Time
	accepted *sync.Map // the ids of the messages that the Sender has accepted
}

// acceptedKey carries a try's accepted ids in the context, through the ledger to [Outbox.Publish].
type acceptedKey struct{}

func (t *tries) keepOnly(waiting map[dedupe.Key]time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(key dedupe.Key, _ try) bool { return waiting[key].IsZero() })
}

// rotate sorts the keys by their last try. Ties are random, so that a short-lived process does not get stuck on the
// same keys as the one before.
func (t *tries) rotate(keys []dedupe.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) //nolint:gosec // no secret
	slices.SortFunc(keys, func(a, b dedupe.Key) int { return t.last[a].at.Compare(t.last[b].at) })
}

// take reports whether the key may be tried now, and notes the try. accepted is nil for the first try.
func (t *tries) take(key dedupe.Key, mayRepeat bool) (accepted *sync.Map, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last, repeat := t.last[key]
	if repeat && !mayRepeat {
		return nil, false
	}
	if repeat && last.accepted == nil {
		last.accepted = &sync.Map{}
	}
	t.last[key] = try{at: time.Now(), accepted: last.accepted}
	return last.accepted, true
}

// sendRest passes each message to the Sender alone, to learn which are accepted, and skips those in later tries.
// Otherwise one broken destination would flood the others. Groups go in parallel, and each stops at its first failure.
func (b Outbox) sendRest(ctx context.Context, d Dispatch, accepted *sync.Map) error {
	groups := map[[2]string][]int{}
	for i, o := range d.Messages {
		if _, done := accepted.Load(o.ID); !done {
			name := [2]string{o.To, cmp.Or(o.Group, o.Key)}
			groups[name] = append(groups[name], i)
		}
	}
	errs := make([]error, len(d.Messages))
	var tasks sync.WaitGroup
	for _, group := range groups {
		tasks.Go(func() {
			for _, i := range group {
				one := d
				one.Messages = d.Messages[i : i+1 : i+1]
				if errs[i] = b.send(ctx, one); errs[i] != nil {
					return
				}
				accepted.Store(d.Messages[i].ID, true)
			}
		})
	}
	tasks.Wait()
	return cmp.Or(errs...)
}
