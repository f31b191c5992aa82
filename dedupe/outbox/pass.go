package outbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

const (
	relayWorkers = 8
	relayTimeout = 30 * time.Second // for reading and sending the messages of one key
	writeTimeout = 10 * time.Second // on top of that, to record which of them were sent
	stalledAfter = 20 * time.Second // in failed sends to one destination; a single timeout is enough
)

// An order says how a pass picks its next key. A pass only ever moves on to a later order.
type order int

const (
	// oldestFirst is the order at the start.
	oldestFirst order = iota
	// shuffled follows once somebody else has sent one of the keys. Relays take no lease. In one common order, they
	// would catch up with each other, and then all send the same keys.
	shuffled
	// leastTriedFirst follows once a pass with failures has lasted relayTimeout. From then on, the pass also skips
	// the destinations that waste its time. Otherwise old keys with a silent destination would starve all others.
	leastTriedFirst
)

// A pass is one try of a relay at the keys that it has listed.
type pass struct {
	relay *Relay
	began time.Time

	mu        sync.Mutex
	overtaken bool                     // somebody else has sent one of the keys
	wasted    map[string]time.Duration // the time spent in each destination's failed sends, since its last success
	failed    int                      // how many keys have failed
	firstErr  error
}

var errSkipped = errors.New("the destination fails too slowly for another try in this pass")

// sendAll makes a pass. It reorders keys.
func (r *Relay) sendAll(ctx context.Context, keys []dedupe.Key) error {
	p := &pass{relay: r, began: time.Now(), wasted: map[string]time.Duration{}}
	var workers sync.WaitGroup
	slots := make(chan struct{}, relayWorkers)
	current := oldestFirst
	for i := range keys {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		if next := p.order(); next > current {
			current = next
			p.reorder(keys[i:], current)
		}
		skips := current == leastTriedFirst
		workers.Go(func() {
			p.finish(p.sendKey(ctx, keys[i], skips))
			<-slots
		})
	}
	workers.Wait()
	if p.firstErr != nil {
		return fmt.Errorf("outbox: failed keys: %d; the first: %w", p.failed, p.firstErr)
	}
	return nil
}

func (p *pass) order() order {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.failed > 0 && time.Since(p.began) >= relayTimeout:
		return leastTriedFirst
	case p.overtaken:
		return shuffled
	}
	return oldestFirst
}

func (p *pass) reorder(keys []dedupe.Key, o order) {
	if o == leastTriedFirst {
		p.relay.tries.sortLeastTriedFirst(keys)
	} else {
		shuffle(keys)
	}
}

// finish notes how the try of a key has ended.
func (p *pass) finish(overtaken bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.overtaken = p.overtaken || overtaken
	if err == nil {
		return
	}
	p.failed++
	if p.firstErr == nil {
		p.firstErr = err
	}
}

// sendKey sends the messages of one key. If skips is set, it leaves out those whose destination has stalled.
func (p *pass) sendKey(ctx context.Context, key dedupe.Key, skips bool) (overtaken bool, err error) {
	deadline := time.Now().Add(relayTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(writeTimeout))
	defer cancel()
	rec, err := p.relay.ledger.Load(ctx, key)
	if err != nil {
		return false, err
	}
	return p.relay.ledger.Relay(ctx, rec, p.courier(key, deadline, skips))
}

// courier returns the function that wraps each send of a key. It leaves out what is sent already or would stall.
func (p *pass) courier(key dedupe.Key, deadline time.Time, skips bool) engine.Courier {
	return func(ctx context.Context, o store.Outgoing, send func(context.Context) error) error {
		if skips && p.hasStalled(o.To) {
			return errSkipped // This is no try, so the key keeps its place in the next pass.
		}
		accepted := p.relay.tries.begin(key)
		if _, done := accepted.Load(o.ID); done {
			return nil
		}
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		began := time.Now()
		err := send(ctx)
		if err == nil {
			accepted.Store(o.ID, true)
		}
		if skips { // Earlier sends don't count, so that each destination gets a round of the least tried keys.
			p.noteSend(o.To, time.Since(began), err)
		}
		return err
	}
}

func (p *pass) hasStalled(destination string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.wasted[destination] >= stalledAfter
}

// noteSend notes how a send to the destination has ended.
func (p *pass) noteSend(destination string, took time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		delete(p.wasted, destination)
	} else {
		p.wasted[destination] += took
	}
}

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

// sortLeastTriedFirst sorts the keys by their last try. Ties are random, so that a short-lived process does not get
// stuck on the same keys as the one before.
func (t *tries) sortLeastTriedFirst(keys []dedupe.Key) {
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

// begin notes a try of the key, and returns the ids of its accepted messages.
func (t *tries) begin(key dedupe.Key) (accepted *sync.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last[key] == nil {
		t.last[key] = &try{}
	}
	t.last[key].at = time.Now()
	return &t.last[key].accepted
}
