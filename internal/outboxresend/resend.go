// Package outboxresend sends the outbox messages that their producer or worker has left unsent.
// Such messages are stored in an operation's record, and stay there after a crash or a broker outage. outbox.Relay and
// the reconciler each query the store's index of those records (the list of unsent messages), and pass its keys to a
// [Resender].
package outboxresend

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// A Resender sends the outbox messages that records still hold. It is safe for concurrent use.
//
// Invariants:
//   - It takes no lease, and runs no handler. It only sends stored messages, and marks them as sent.
//   - It reads each record again before it sends, because the list may lag.
type Resender struct {
	engine        *engine.Engine
	maxKeyTimeout time.Duration
	onResult      func(context.Context, KeySendResult)
	attempts      sendAttemptTracker
}

// A KeySendResult says how the attempt at one key has ended.
type KeySendResult struct {
	Key    store.Key
	Record store.Record // as it was before the try; zero if it could not be loaded
	Err    error
}

// New builds a resender. timeout limits reading and sending the messages of one key.
// observe may be nil. It is called concurrently, for each key that [Resender.SendAll] has tried.
func New(eng *engine.Engine, timeout time.Duration, observe func(context.Context, KeySendResult)) *Resender {
	return &Resender{
		engine: eng, maxKeyTimeout: timeout, onResult: observe,
		attempts: sendAttemptTracker{last: map[store.Key]*sendAttempt{}},
	}
}

// UnsentSinceByKey maps each key to the time when it joined the list of unsent messages.
type UnsentSinceByKey map[store.Key]time.Time

// Has reports whether the key has unsent messages.
func (u UnsentSinceByKey) Has(key store.Key) bool {
	_, waits := u[key]
	return waits
}

func (u UnsentSinceByKey) oldestFirst() []store.Key {
	return slices.SortedFunc(maps.Keys(u), func(a, b store.Key) int { return u[a].Compare(u[b]) })
}

// DueCutoff returns the time up to which unsent messages are due for a resend. Younger ones are left alone, because
// their producer may be sending them right now.
func (r *Resender) DueCutoff() time.Time {
	return r.engine.Now().Add(-r.engine.Timeouts().RelayInterval)
}

// ForgetKeysExcept drops the retry state of keys that no longer have unsent messages, so that it does not grow forever.
// Pass all keys of the index, or the state of keys that still wait is lost too.
func (r *Resender) ForgetKeysExcept(waiting UnsentSinceByKey) { r.attempts.forgetKeysExcept(waiting) }
