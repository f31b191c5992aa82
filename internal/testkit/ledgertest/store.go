package ledgertest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Register is the smallest possible store: a map with compare-and-swap.
type Register struct {
	mu      sync.Mutex
	records map[string]store.Record
	swaps   int
	loads   int
}

// Describe implements [store.Store].
func (*Register) Describe() store.Traits { return store.Traits{} }

// Load implements [store.Store].
func (r *Register) Load(_ context.Context, key dedupe.Key) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads++
	return r.records[key.StoreID()].Clone(), nil
}

// Swap implements [store.Store].
func (r *Register) Swap(
	_ context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.swaps++
	stored := r.records[key.StoreID()]
	if !expect.Met(stored) {
		return stored.Clone(), store.ErrConflict
	}
	r.records[key.StoreID()] = next.Clone()
	return next.Clone(), nil
}

// Get returns a record without counting a call.
func (r *Register) Get(key dedupe.Key) store.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.records[key.StoreID()].Clone()
}

// Put stores a record without counting a call.
func (r *Register) Put(rec store.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records[rec.Key.StoreID()] = rec.Clone()
}

// Calls returns the numbers of calls, and resets them.
func (r *Register) Calls() (loads, swaps int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	loads, swaps = r.loads, r.swaps
	r.loads, r.swaps = 0, 0
	return loads, swaps
}

// NewRegister returns an empty store.
func NewRegister() *Register { return &Register{records: map[string]store.Record{}} }

// ErrStore is the error of a call that may or may not have landed.
var ErrStore = errors.New("connection reset")

// A Fault says how one write goes wrong.
type Fault uint8

// The faults.
const (
	NoFault       Fault = iota
	LoseAnswer          // lands, but its answer is lost
	NeverArrives        // is lost on its way
	Delayed             // is given up by the caller, and lands later: see [Line.Arrive]
	TooLarge            // is refused for good
	RepeatedBySDK       // lands; the client repeats it by itself, and reports the conflict with its own first try
	Hangs               // waits for the end of the caller's context, and never lands
)

// A Line is one worker's connection to the store. Writes suffer the queued faults in order, then the line's default.
type Line struct {
	*Register

	Mu     sync.Mutex
	queue  []Fault
	always Fault
	Slow   time.Duration           // delays the next write's answer
	Late   []func() error          // the writes that wait for [Line.Arrive]
	Skew   time.Duration           // the clock skew to report; zero reports none
	Before func(next store.Record) // is called before each write
}

// Fail queues faults for the next writes.
func (l *Line) Fail(faults ...Fault) {
	l.Mu.Lock()
	l.queue = append(l.queue, faults...)
	l.Mu.Unlock()
}

// Set clears the queue, and makes f the fault of every write.
func (l *Line) Set(f Fault) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	l.queue = nil
	l.always = f
}

// Next takes the next write's fault and delay.
func (l *Line) Next() (Fault, time.Duration) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	slow := l.Slow
	l.Slow = 0
	if len(l.queue) == 0 {
		return l.always, slow
	}
	f := l.queue[0]
	l.queue = l.queue[1:]
	return f, slow
}

func (l *Line) down() bool {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.always == NeverArrives || l.always == Hangs
}

// Describe implements [store.Store].
func (l *Line) Describe() store.Traits { return store.Traits{ClockSkew: l.ClockSkew} }

// ClockSkew serves [store.Traits].
func (l *Line) ClockSkew() (time.Duration, bool) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.Skew, l.Skew != 0
}

// Load implements [store.Store].
func (l *Line) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if l.down() {
		return store.Record{}, ErrStore
	}
	return l.Register.Load(ctx, key)
}

// Swap implements [store.Store].
func (l *Line) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	if err := ctx.Err(); err != nil {
		return store.Record{}, err
	}
	if l.Before != nil {
		l.Before(next)
	}
	f, slow := l.Next()
	current, err := l.swap(ctx, f, key, expect, next)
	if slow > 0 {
		<-time.After(slow) // a late answer
	}
	return current, err
}

func (l *Line) swap(
	ctx context.Context, f Fault, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	switch f {
	case NeverArrives:
		return store.Record{}, ErrStore
	case TooLarge:
		return store.Record{}, store.ErrTooLarge
	case Hangs:
		<-ctx.Done()
		return store.Record{}, ctx.Err()
	case Delayed:
		l.Mu.Lock()
		l.Late = append(l.Late, func() error {
			_, err := l.Register.Swap(context.WithoutCancel(ctx), key, expect, next)
			return err
		})
		l.Mu.Unlock()
		return store.Record{}, ErrStore
	case NoFault, LoseAnswer, RepeatedBySDK: // The write lands.
	}
	current, err := l.Register.Swap(ctx, key, expect, next)
	switch {
	case f == LoseAnswer:
		return store.Record{}, ErrStore
	case f == RepeatedBySDK && err == nil:
		return l.Register.Swap(ctx, key, expect, next)
	}
	return current, err
}

// Arrive lets the delayed writes land, if they still can.
func (l *Line) Arrive() []error {
	l.Mu.Lock()
	late := l.Late
	l.Late = nil
	l.Mu.Unlock()
	var errs []error
	for _, write := range late {
		errs = append(errs, write())
	}
	return errs
}

// InBubble runs f in a synctest bubble, with a ledger on a line of its own.
func InBubble(
	t *testing.T, recovery dedupe.Recovery, cfg dedupe.Config, f func(t *testing.T, ln *Line, l *dedupe.Ledger),
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ln := &Line{Register: NewRegister()}
		f(t, ln, NewLedger(t, ln, recovery, cfg))
	})
}
