package audit_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/ops/audit"
)

// completion returns the transition that the client reports when an operation completes.
func completion(id string) dedupe.Transition {
	return dedupe.Transition{
		Key:   dedupe.Key{Tenant: "acme", Operation: "refund", ID: id},
		Event: "complete", From: dedupe.StateInProgress,
		To: dedupe.StateCompleted, Outcome: outcome.Applied, Attempt: 1,
	}
}

// blockingSink returns a sink that ignores its context and blocks until release is called.
func blockingSink() (sink *fakeSink, release func()) {
	gate := make(chan struct{})
	return &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }}, func() { close(gate) }
}

func TestSinkIsRetriedAfterGoexit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said, calls := &bytes.Buffer{}, 0
		sink := &fakeSink{before: func([]audit.Entry) error {
			if calls++; calls <= 2 {
				runtime.Goexit()
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))})
		trail.Observe(t.Context(), completion("k"))
		time.Sleep(time.Second)
		synctest.Wait()
		if c := trail.Counts(); c.Failures != 2 || c.Appended != 1 || len(sink.entries) != 1 {
			t.Errorf("got %+v", c)
		}
		if !strings.Contains(said.String(), "called runtime.Goexit") {
			t.Errorf("logged %q", said)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Close gives up at the deadline of its context, or after AppendTimeout if the context has no deadline.
func TestCloseDoesNotWaitForASinkThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		bound time.Duration // timeout for Close, or 0 for none
		want  time.Duration
	}{
		"deadline": {3 * time.Second, 3 * time.Second}, "none": {0, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				sink, release := blockingSink()
				trail := start(t, sink, audit.Config{},
					audit.Timing{BatchSize: 2, AppendTimeout: 20 * time.Second})
				for i := range 5 {
					trail.Observe(t.Context(), completion(fmt.Sprint("k", i)))
				}
				synctest.Wait() // The sink is now blocked on the first two entries.
				ctx := t.Context()
				if c.bound > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.bound)
					defer cancel()
				}
				began := time.Now()
				err := trail.Close(ctx)
				took := time.Since(began)
				if took != c.want || err == nil || !strings.Contains(err.Error(), "5 entries were not appended") {
					t.Errorf("got %v after %v", err, took)
				}
				if !errors.Is(err, context.DeadlineExceeded) && c.bound > 0 {
					t.Errorf("got %v, want it to wrap the context's error", err)
				}
				release()
				synctest.Wait()
				if c := trail.Counts(); c.Appended != 2 || c.Waiting != 3 {
					t.Errorf("got counts %+v, want no further batches appended after Close timed out", c)
				}
				if err := trail.Close(t.Context()); err == nil || !strings.Contains(err.Error(), "3 entries") {
					t.Errorf("second Close: got %v", err)
				}
			})
		})
	}
}

// An entry that is dropped while Close is still flushing the buffer gets a drop marker in the trail.
func TestDropsDuringCloseAreInTheTrail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		sink := &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }}
		trail := start(t, sink, audit.Config{}, audit.Timing{BatchSize: 1, Linger: time.Nanosecond})
		for range 2 {
			trail.Observe(t.Context(), completion("k"))
			time.Sleep(time.Millisecond)
		}
		closed := make(chan error)
		go func() { closed <- trail.Close(t.Context()) }()
		synctest.Wait()
		gate <- struct{}{}
		synctest.Wait() // The sink is now blocked on the last entry.
		trail.Observe(t.Context(), completion("k"))
		close(gate)
		if err := <-closed; err != nil {
			t.Fatal(err)
		}
		n := len(sink.entries)
		if n != 3 || sink.entries[2].Event != audit.EventDropped || sink.entries[2].Dropped != 1 {
			t.Errorf("got %+v", sink.entries)
		}
	})
}

// The context passed to the sink is canceled after AppendTimeout, or earlier if Close times out.
func TestSinkContextIsCanceledOnTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began, ended := time.Now(), []time.Duration{}
		sink := sinkFunc(func(ctx context.Context, _ []audit.Entry) error {
			<-ctx.Done()
			ended = append(ended, time.Since(began))
			return ctx.Err()
		})
		trail := start(t, sink, audit.Config{},
			audit.Timing{Linger: time.Nanosecond, AppendTimeout: 10 * time.Second, MinBackoff: time.Second})
		trail.Observe(t.Context(), completion("k"))
		time.Sleep(12 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := trail.Close(ctx); err == nil {
			t.Error("Close returned nil even though some entries were not appended")
		}
		synctest.Wait()
		for i := range ended {
			ended[i] = ended[i].Round(time.Second)
		}
		if fmt.Sprint(ended) != "[10s 14s]" {
			t.Errorf("the sink's contexts were canceled after %v, want [10s 14s]", ended)
		}
	})
}

type sinkFunc func(context.Context, []audit.Entry) error

func (f sinkFunc) Append(ctx context.Context, entries []audit.Entry) error { return f(ctx, entries) }

// The marker that replaces a rejected entry inherits only its time and its ID, which keeps the IDs consecutive.
func TestMarkerForRejectedEntryKeepsIDAndTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var rejected audit.Entry
		sink := &fakeSink{before: func(entries []audit.Entry) error {
			for _, e := range entries {
				if e.Event == "fail" {
					rejected = e
					return fmt.Errorf("no: %w", audit.ErrRejected)
				}
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{})
		for i := range 3 {
			tr := completion(fmt.Sprint("k", i))
			if i == 1 {
				tr.Event = "fail"
			}
			trail.Observe(t.Context(), tr)
			time.Sleep(time.Millisecond)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if len(sink.entries) != 3 || sink.entries[0].Event != "complete" || sink.entries[2].Event != "complete" {
			t.Fatalf("got %+v", sink.entries)
		}
		gap, want := sink.entries[1], audit.Entry{
			ID: rejected.ID, Time: rejected.Time, Event: audit.EventDropped, Dropped: 1, DroppedSince: rejected.Time,
		}
		if diff := testdiff.Diff(gap, want); diff != "" {
			t.Errorf("the marker differs %s", diff)
		}
		if c := trail.Counts(); c.Rejected != 1 || c.Dropped != 0 || c.Appended != 3 {
			t.Errorf("got %+v", c)
		}
	})
}

// If the sink rejects an entry and then its drop marker too, the trail treats the sink as down and backs off.
func TestTrailBacksOffWhenSinkRejectsEverything(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		trail := start(t, sinkFunc(func(context.Context, []audit.Entry) error {
			calls.Add(1)
			return audit.ErrRejected
		}), audit.Config{},
			audit.Timing{MinBackoff: time.Second, MaxBackoff: 4 * time.Second})
		trail.Observe(t.Context(), completion("k"))
		time.Sleep(20 * time.Second) // The drop marker is retried after delays of 1, 2, 4, 4, 4 and 4 seconds.
		if c, n := trail.Counts(), calls.Load(); n < 5 || n > 8 || c.Rejected != 1 || c.Waiting != 1 {
			t.Errorf("got %d sink calls in 20s and counts %+v, want 5 to 8 calls, 1 rejected and 1 waiting", n, c)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := trail.Close(ctx); err == nil {
			t.Error("Close returned nil even though some entries were not appended")
		}
	})
}
