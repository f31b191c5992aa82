package consumer_test

import (
	"context"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// job returns a Job that ends with these errors in turn, and then succeeds. It adds each message to got.
func job(got *[]order, ends ...error) consumer.Handler {
	return consumer.Job(func(_ context.Context, o order) error {
		if *got = append(*got, o); len(*got) <= len(ends) {
			return ends[len(*got)-1]
		}
		return nil
	})
}

func TestJobRunsOnceAndStoresNoResult(t *testing.T) {
	t.Parallel()
	for _, recovery := range []dedupe.Recovery{dedupe.AtLeastOnce(), dedupe.AtMostOnce()} {
		inBubble(t, func(t *testing.T, r *rig) {
			var got []order
			r.Config.Recovery = recovery
			r.Queue.Send(message("k", `{"amount":7}`), message("k", `{ "amount": 7 }`))
			r.runFor(time.Minute, job(&got))
			if !slices.Equal(got, []order{{Amount: 7}}) {
				t.Errorf("got runs for %v, want one for the amount 7", got)
			}
			r.WantEmpty()
			r.WantState("k", store.StateCompleted)
			if res := r.Store.Record(keyOf("k")).Result; res != nil && !reflect.ValueOf(*res).IsZero() {
				t.Errorf("got the result %+v, want none", res)
			}
		})
	}
}

// A Job never sees a key, so a provider could neither recognise nor find its request.
func TestJobIsRefusedWhereOnlyStepsAreProtected(t *testing.T) {
	t.Parallel()
	step := reconcile.Step("pay", workertest.Finds(false, nil))
	for name, recovery := range map[string]dedupe.Recovery{
		"SameKey": dedupe.SameKey(time.Hour),
		"LookUp":  reconcile.LookUp(time.Minute, step),
		"Void":    reconcile.Void(time.Minute, step),
	} {
		inBubble(t, func(_ *testing.T, r *rig) {
			r.Config.Recovery = recovery
			r.wantRefused(job(new([]order)), name+" protects only effects inside steps", "use consumer.Call")
		})
	}
}

// A mail server answers "try later", and then "no such user". Nobody needs to look at that.
func TestJobFailsOnPermanentAfterAPlainError(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		var got []order
		r.Queue.Send(message("k", `{"amount":1}`))
		r.runFor(time.Hour, job(&got, errPlain, dedupe.Permanent(errBroken)))
		r.WantDead("m-k", deadletter.Failed)
		r.WantState("k", store.StateFailed)
		if rec := r.Store.Record(keyOf("k")); len(got) != 2 || rec.NeedsAttention != 0 {
			t.Errorf("got %d runs and %+v, want 2 runs and a record that needs nobody", len(got), rec)
		}
	})
}

func TestJobUnderAtMostOnceIsNotRepeatedAfterAPlainError(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		var got []order
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Queue.Send(message("k", `{"amount":1}`))
		r.runFor(time.Hour, job(&got, errPlain))
		r.WantState("k", store.StateUnknown)
		if len(got) != 1 {
			t.Errorf("got %d runs, want 1", len(got))
		}
	})
}
