package consumer_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// Some providers decline one order with 403, which looks like an outage. No reconciler runs under SameKey.
func TestOperationThatIsAlwaysRefusedReachesAPersonWhoCanFreeItsGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, records := workertest.NewRig(t), memory.New()
		r.Open = func() (queue.Source, store.Store) { return r.Queue, records }
		r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		r.Handle = workertest.InStep(func(_ context.Context, op *dedupe.Operation, _ workertest.Order) (string, error) {
			if op.Key().ID == "52" {
				return "", dedupe.Unavailable(workertest.ErrPlain)
			}
			return "captured", nil
		})
		r.Queue.Send(workertest.Grouped("shop", "51", "52", "53")...)
		defer r.Start().Stop()
		desk := operator.Desk{Ledger: r.Consumer().Ledger(), Trail: &audit.Memory{}}

		workertest.Elapse(4*time.Hour + time.Minute)
		listed, _, err := desk.List(t.Context(), operator.Filter{})
		if err != nil || len(listed) != 1 || listed[0].Key.ID != "52" || listed[0].Attempt != 0 {
			t.Fatalf("got the list %v, %v; want 52, without a counted attempt", listed, err)
		}
		r.WantRuns("53", 0)

		runs := r.Ran("52")
		workertest.Elapse(time.Hour) // The person takes a while, and the worker keeps trying.
		if r.Ran("52") == runs {
			t.Fatal("got no retry of the listed operation")
		}
		by := operator.Actor{Name: "ann", Reason: "the order was cancelled"}
		fail := operator.Decision{Verb: operator.VerbFail, By: by, Revision: listed[0].Revision}
		if _, err := desk.Decide(t.Context(), listed[0], fail); err != nil {
			t.Fatal(err)
		}
		runs = r.Ran("52")
		workertest.Elapse(time.Hour)
		r.WantRuns("52", runs)
		r.WantDead("m-52", deadletter.Failed)
		r.WantRuns("53", 1)
	})
}
