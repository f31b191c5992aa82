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
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// startFetching starts a worker whose decoder returns the error of fetch.
func (r *rig) startFetching(fetch func() error) *workertest.Worker {
	r.T.Helper()
	decode := func(*queue.Message) (order, error) { return order{}, fetch() }
	c, err := workertest.New(operation, r.Queue, r.Store, consumer.Decode(decode, r.Run), r.Config)
	if err != nil {
		r.T.Fatal(err)
	}
	return workertest.StartWorker(r.T, c)
}

func TestUSR03_DecoderCanAskForARetry(t *testing.T) {
	for _, recovery := range ledgertest.ByMode {
		for _, later := range []error{
			dedupe.RetryAfter(context.DeadlineExceeded, 0),
			dedupe.NotCommitted(errPlain),
			fmt.Errorf("fetching: %w", dedupe.RetryAfter(errPlain, time.Minute)),
		} {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = recovery
				back := time.Now().Add(2 * time.Second)
				r.Queue.Send(message("k", "s3://b/1"))
				w := r.startFetching(func() error {
					if time.Now().Before(back) {
						return later
					}
					return nil
				})
				elapse(2 * time.Minute)
				w.Stop()
				r.WantRuns("k", 1)
				r.WantEmpty()
			})
		}
	}
}

func TestUSR03_DecoderRetriesAreDelayedAndBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 2
		r.Queue.Send(message("k", "s3://b/1"))
		w := r.startFetching(func() error { return dedupe.RetryAfter(errPlain, time.Minute) })
		elapse(5 * time.Minute)
		w.Stop()
		r.WantDead("m-k", deadletter.Exhausted)
		if got := r.Queue.Entry("m-k").Delays; !slices.Equal(got, []time.Duration{time.Minute}) {
			t.Errorf("got delays %v, want one minute", got)
		}
	})
}

func TestUSR03_DuplicateNeedsNoPayload(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Send(message("k", "s3://b/1"))
		w := r.startFetching(func() error {
			if r.Ran("k") > 0 {
				return errors.New("NoSuchKey")
			}
			return nil
		})
		elapse(time.Second)
		duplicate, other := message("k", "s3://b/1"), message("k", "s3://b/2")
		duplicate.ID, other.ID = "duplicate", "other"
		r.Store.Fail(errPlain) // The duplicate must wait for the store.
		r.Queue.Send(duplicate)
		elapse(time.Second)
		r.Store.Fail(nil)
		elapse(time.Minute)
		r.WantEmpty()

		r.Queue.Send(other)
		r.Queue.Send(message("new", "s3://b/3"))
		elapse(time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantDead("other", deadletter.KeyReuse)
		r.WantDead("m-new", deadletter.MalformedBody)
		r.WantState("new", store.StateAbsent)
	})
}
