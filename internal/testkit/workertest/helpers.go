package workertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// FilterByPrefix returns the strings that begin with prefix.
func FilterByPrefix(all []string, prefix string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !strings.HasPrefix(s, prefix) })
}

// LoadRecord returns the current record for key, as an operator would load it before making a decision.
func LoadRecord(t *testing.T, client *dedupe.Client, key dedupe.Key) store.Record {
	t.Helper()
	rec, err := engine.FromClient(client).Load(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	return rec
}

// CallOrderLog records queue, store and handler calls so that tests can check their order.
type CallOrderLog struct {
	mu    sync.Mutex
	lines []string
}

// Add appends a line.
func (l *CallOrderLog) Add(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

// All returns all lines.
func (l *CallOrderLog) All() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines)
}

// ErrInjected is the error returned by injected faults.
var ErrInjected = errors.New("broken by the test")

// SeededRand is a seeded random number generator for fault injection. It is safe for concurrent use.
type SeededRand struct {
	mu  sync.Mutex
	rng *rand.Rand
}

// NewSeededRand returns a generator initialized with the given seed.
func NewSeededRand(seed uint64) *SeededRand {
	return &SeededRand{rng: rand.New(rand.NewPCG(seed, 1))} //nolint:gosec // A test must be repeatable.
}

// Chance returns true with the given probability.
func (r *SeededRand) Chance(chance float64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rng.Float64() < chance
}

// DurationBelow returns a random duration below limit.
func (r *SeededRand) DurationBelow(limit time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Duration(r.rng.Int64N(int64(limit)))
}

// SleepContext sleeps for d or until ctx is done, whichever comes first.
func SleepContext(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ErrUnclassified is a plain handler error that is not wrapped by a classifier such as [dedupe.Permanent].
var ErrUnclassified = errors.New("connection reset")

// AdvanceFakeTime sleeps for d on the fake clock of a testing/synctest bubble.
func AdvanceFakeTime(d time.Duration) {
	if d > 0 { // In a synctest bubble, a timer that fires immediately can crash the race detector.
		<-time.After(d)
	}
}
