package audit_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
)

// timeObserve calls Observe and returns how long the call blocked.
func timeObserve(t *testing.T, trail *audit.Trail) time.Duration {
	t.Helper()
	began := time.Now()
	trail.Observe(t.Context(), completion("k"))
	return time.Since(began)
}

// A sink outage must not delay every operation by EnqueueTimeout. After one caller times out, later callers drop their
// entries immediately until buffer space is freed.
func TestOnlyFirstCallerWaitsWhileBufferStaysFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		trail := start(t, &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }},
			audit.Config{BufferSize: 1},
			audit.Timing{BatchSize: 1, Linger: time.Nanosecond, EnqueueTimeout: 7 * time.Millisecond})
		next := func() time.Duration { synctest.Wait(); return timeObserve(t, trail) }
		first := []time.Duration{next(), next(), next(), next()}
		// Let the sink append one entry to free a buffer slot. The next Observe fills it and adds the drop marker.
		gate <- struct{}{}
		second := []time.Duration{next(), next(), next()}
		ms := time.Millisecond
		if !slices.Equal(first, []time.Duration{0, 0, 7 * ms, 0}) ||
			!slices.Equal(second, []time.Duration{0, 7 * ms, 0}) {
			t.Errorf("Observe blocked for %v and then for %v, want one 7ms wait in each round", first, second)
		}
		close(gate)
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// The position of the drop marker shows readers of the trail where entries are missing.
func TestDropMarkerTakesThePlaceOfDroppedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		sink := &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }}
		trail := start(t, sink, audit.Config{BufferSize: 2},
			audit.Timing{BatchSize: 1, Linger: time.Nanosecond, EnqueueTimeout: time.Nanosecond})
		next := func(attempt int) {
			synctest.Wait()
			tr := completion("k")
			tr.Attempt = attempt
			trail.Observe(t.Context(), tr)
			time.Sleep(time.Second)
		}
		began := time.Now().Add(time.Nanosecond) // The first drop is delayed by EnqueueTimeout.
		for attempt := range 5 {                 // One entry reaches the sink, two are buffered, two are dropped.
			next(attempt)
		}
		gate <- struct{}{}
		next(5)
		close(gate)
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range sink.entries {
			got = append(got, fmt.Sprint(e.Event, " ", e.Attempt))
		}
		if want := "[complete 0 complete 1 complete 2 dropped 0 complete 5]"; fmt.Sprint(got) != want {
			t.Fatalf("got %v, want %s", got, want)
		}
		gap := sink.entries[3]
		if gap.Dropped != 2 || !gap.DroppedSince.Equal(began.Add(3*time.Second)) ||
			!gap.Time.Equal(began.Add(4*time.Second)) {
			t.Errorf("got %+v", gap)
		}
	})
}

func TestBlockedObserveSucceedsWhenSpaceIsFreed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		sink := &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }}
		trail := start(t, sink, audit.Config{BufferSize: 1},
			audit.Timing{BatchSize: 1, Linger: time.Nanosecond, EnqueueTimeout: time.Second})
		for range 2 {
			trail.Observe(t.Context(), completion("k"))
			synctest.Wait()
		}
		time.AfterFunc(time.Millisecond, func() { close(gate) })
		if d := timeObserve(t, trail); d != time.Millisecond {
			t.Errorf("Observe blocked for %v", d)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if c := trail.Counts(); c.Dropped != 0 || c.Appended != 3 {
			t.Errorf("got %+v", c)
		}
	})
}

// Close wakes any caller that is waiting for buffer space, and that caller's entry is counted as dropped.
func TestCloseUnblocksWaitingCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sink, release := blockingSink()
		trail := start(t, sink, audit.Config{BufferSize: 1},
			audit.Timing{BatchSize: 1, Linger: time.Nanosecond, EnqueueTimeout: time.Hour})
		for range 2 {
			trail.Observe(t.Context(), completion("k"))
			synctest.Wait()
		}
		done := make(chan time.Duration)
		go func() { done <- timeObserve(t, trail) }()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := trail.Close(ctx); err == nil {
			t.Error("Close returned nil even though some entries were not appended")
		}
		if d := <-done; d != 0 {
			t.Errorf("Observe blocked for %v", d)
		}
		if d := timeObserve(t, trail); d != 0 || trail.Counts().Dropped != 2 {
			t.Errorf("after Close: Observe blocked for %v with counts %+v, want no wait and 2 drops", d, trail.Counts())
		}
		release()
	})
}

// Many goroutines call Observe before and during Close. Every entry must be either appended or counted as dropped, and
// the entry IDs must be consecutive.
func TestConcurrentObserveAccountsForEveryEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const workers, each = 16, 200
		calls := 0
		sink := &fakeSink{before: func([]audit.Entry) error {
			time.Sleep(time.Millisecond)
			if calls++; calls%7 == 0 {
				return errors.New("down")
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{BufferSize: 20},
			audit.Timing{
				BatchSize: 5, Linger: time.Millisecond, EnqueueTimeout: 3 * time.Millisecond,
				MinBackoff: time.Millisecond,
			})
		var all sync.WaitGroup
		for w := range workers {
			all.Go(func() {
				for i := range each {
					trail.Observe(t.Context(), completion(fmt.Sprint(w, "-", i)))
					time.Sleep(time.Duration(w%4) * time.Millisecond)
					_ = trail.Counts()
				}
			})
		}
		time.Sleep(300 * time.Millisecond) // Close the trail while some workers are still running.
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
		all.Wait()
		if err := trail.Close(t.Context()); err != nil {
			t.Errorf("second Close: %v", err)
		}
		c, missing, entries := trail.Counts(), int64(0), 0
		for i, e := range sink.entries {
			if name, number, _ := strings.Cut(e.ID, "-"); name == "" || number != fmt.Sprintf("%012d", i) {
				t.Fatalf("entry %d has the ID %s", i, e.ID)
			}
			if e.Event == audit.EventDropped {
				missing += e.Dropped
			} else {
				entries++
			}
		}
		if int64(entries)+c.Dropped != workers*each || c.Appended != int64(len(sink.entries)) ||
			missing == 0 || missing > c.Dropped || c.Waiting != 0 {
			t.Errorf("got %d entries and markers for %d drops, with counts %+v", entries, missing, c)
		}
	})
}
