package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// startFetching starts a worker whose decoder returns the error of fetch.
func (r *rig) startFetching(fetch func() error) *worker {
	r.t.Helper()
	decode := func(*queue.Message) (order, error) { return order{}, fetch() }
	c, err := consumer.New(operation, r.queue, r.store, consumer.Decode(decode, r.run), r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	return startWorker(r.t, c)
}

func TestUSR03_DecoderCanAskForARetry(t *testing.T) {
	for _, mode := range []dedupe.Mode{dedupe.Rerun, dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		for _, later := range []error{
			dedupe.RetryAfter(context.DeadlineExceeded, 0),
			dedupe.NotCommitted(errPlain),
			fmt.Errorf("fetching: %w", dedupe.RetryAfter(errPlain, time.Minute)),
		} {
			inBubble(t, func(t *testing.T, r *rig) {
				r.cfg.OnAbandoned = mode
				back := time.Now().Add(2 * time.Second)
				r.queue.send(message("k", "s3://b/1"))
				w := r.startFetching(func() error {
					if time.Now().Before(back) {
						return later
					}
					return nil
				})
				elapse(2 * time.Minute)
				w.stop()
				r.wantRuns("k", 1)
				r.wantEmpty()
			})
		}
	}
}

func TestUSR03_DecoderRetriesAreDelayedAndBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.cfg.Ledger.AttemptBound = 2
		r.queue.send(message("k", "s3://b/1"))
		w := r.startFetching(func() error { return dedupe.RetryAfter(errPlain, time.Minute) })
		elapse(5 * time.Minute)
		w.stop()
		r.wantDead("m-k", deadletter.Exhausted)
		if got := r.queue.entry("m-k").delays; !slices.Equal(got, []time.Duration{time.Minute}) {
			t.Errorf("got delays %v, want one minute", got)
		}
	})
}

func TestUSR03_DuplicateNeedsNoPayload(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.queue.send(message("k", "s3://b/1"))
		w := r.startFetching(func() error {
			if r.ran("k") > 0 {
				return errors.New("NoSuchKey")
			}
			return nil
		})
		elapse(time.Second)
		duplicate, other := message("k", "s3://b/1"), message("k", "s3://b/2")
		duplicate.ID, other.ID = "duplicate", "other"
		r.store.fail(errPlain) // The duplicate must wait for the store.
		r.queue.send(duplicate)
		elapse(time.Second)
		r.store.fail(nil)
		elapse(time.Minute)
		r.wantEmpty()

		r.queue.send(other)
		r.queue.send(message("new", "s3://b/3"))
		elapse(time.Minute)
		w.stop()
		r.wantRuns("k", 1)
		r.wantDead("other", deadletter.KeyReuse)
		r.wantDead("m-new", deadletter.MalformedBody)
		r.wantState("new", store.StateAbsent)
	})
}
