package outbox

import (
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
	last map[dedupe.Key]*try
}

type try struct {
	at time.Time
	// accepted holds the ids of the messages that the Sender has accepted. The record holds them too, but not while
	// the store refuses writes.
	accepted sync.Map
}

func (t *tries) keepOnly(waiting map[dedupe.Key]time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(key dedupe.Key, _ *try) bool { return waiting[key].IsZero() })
}

// rotate sorts the keys by their last try. Ties are random, so that a short-lived process does not get stuck on the
// same keys as the one before.
func (t *tries) rotate(keys []dedupe.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	triedAt := func(key dedupe.Key) time.Time {
		if last := t.last[key]; last != nil {
			return last.at
		}
		return time.Time{}
	}
	shuffle(keys)
	slices.SortFunc(keys, func(a, b dedupe.Key) int { return triedAt(a).Compare(triedAt(b)) })
}

func shuffle(keys []dedupe.Key) {
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) //nolint:gosec // no secret
}

// note notes a try of the key, and returns the ids of its accepted messages.
func (t *tries) note(key dedupe.Key) (accepted *sync.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last[key] == nil {
		t.last[key] = &try{}
	}
	t.last[key].at = time.Now()
	return &t.last[key].accepted
}
