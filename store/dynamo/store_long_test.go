//go:build long

package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// This test runs the full conformance suite against a server that omits the item from failed condition errors, which
// forces the store to fall back to a read.
func TestStoreConformanceWhenConflictsOmitItem(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	storetest.Run(t, storetest.Harness{
		Open:               func() (store.Store, error) { return h.withoutConflictItems(t), nil },
		ReadsAfterConflict: true,
	})
}

func TestStoreConformanceWithReadFirst(t *testing.T) {
	t.Parallel()
	runConformance(t, dynamo.Config{ReadFirst: true})
}

// Concurrent writers on two stores lose responses, time out and retry. Every record that is stored or returned with a
// conflict must match what was submitted under its revision.
func TestConcurrentWritesAreStoredIntactDespiteFaults(t *testing.T) {
	t.Parallel()
	for seed := range basetest.Seeds(t, 3) {
		synctest.Test(t, func(t *testing.T) {
			h := newHarness(t)
			w := &writeTracker{random: rand.New(rand.NewPCG(seed, 3)), asked: map[string]store.Record{}}
			var heal []func()
			for _, f := range []awstest.Fault{
				awstest.DropResponse(""), awstest.DropRequest(""), awstest.FailAfter("", 500, "InternalServerError"),
				awstest.Delay("", time.Millisecond, 4*time.Millisecond),
			} {
				f.Match = func(awstest.Call) bool { return w.roll(10) == 0 }
				heal = append(heal, h.server.Inject(f))
			}
			var all sync.WaitGroup
			for _, cfg := range []dynamo.Config{{}, {ReadFirst: true}} {
				s, err := newStore(t, h.client, h.table, cfg)
				if err != nil {
					t.Fatal(err)
				}
				for i := range 16 {
					all.Go(func() { w.write(t, s, keyAt(i%6)) })
				}
			}
			all.Wait()
			time.Sleep(time.Minute) // Let any requests that the callers abandoned finish.
			for _, f := range heal {
				f()
			}
			for i := range 6 {
				stored, err := h.store.Load(t.Context(), keyAt(i))
				if err != nil {
					t.Fatal(err)
				}
				w.wantSubmitted(t, stored)
			}
		})
	}
}

// writeTracker tracks the record that was submitted under each revision.
type writeTracker struct {
	mu     sync.Mutex
	random *rand.Rand
	asked  map[string]store.Record
}

func (a *writeTracker) roll(sides int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.random.IntN(sides)
}

func (a *writeTracker) submit(next store.Record) store.Record {
	a.mu.Lock()
	defer a.mu.Unlock()
	next.Revision = fmt.Sprint("r", len(a.asked))
	a.asked[next.Revision] = next
	return next
}

func (a *writeTracker) wantSubmitted(t *testing.T, stored store.Record) {
	t.Helper()
	a.mu.Lock()
	asked := a.asked[stored.Revision]
	a.mu.Unlock()
	got := mustEncode(t, stored)
	if diff := testdiff.Diff(got, mustEncode(t, asked)); diff != "" {
		t.Errorf("the stored item differs %s", diff)
	}
}

// write repeatedly updates one record, each time using the last revision that it saw as the precondition.
func (a *writeTracker) write(t *testing.T, s *dynamo.Store, key store.Key) {
	t.Helper()
	kinds := []string{"full", "claimed", "windowed", "completed", "failed", "retryable", "sending"}
	expect := store.AbsentAt(noon)
	for range 40 {
		next := sample(t, kinds[a.roll(len(kinds))])
		next.Key, next.ExpiresAt = key, time.Time{}
		if a.roll(4) > 0 {
			next.State = store.StateInProgress
		}
		next = a.submit(next)
		for patience := time.Duration(1+a.roll(20)) * time.Millisecond; patience < time.Hour; patience *= 100 {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			current, err := s.CompareAndSwap(ctx, key, expect, next)
			cancel()
			if err == nil {
				current = next
			} else if !errors.Is(err, store.ErrConflict) {
				continue
			}
			if current.Revision != "" {
				a.wantSubmitted(t, current)
				expect = store.AtRevision(current.Revision)
			}
			break
		}
	}
}
