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
	last map[dedupe.Key]try
}

type try struct {
	at       time.Time
	accepted *sync.Map // the ids of the messages that the Sender has accepted
}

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
