package edge_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memory"
)

// S19: Retry-After follows the run, not the lease.
func TestH4_SlowHandlerKeepsItsClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memory.New(), func(c *edge.Config) { c.Ledger.Lease = time.Minute })
		r.connect(r.once(func(http.ResponseWriter, *http.Request) {
			for i, want := range []string{"1", "5", "30"} {
				time.Sleep([]time.Duration{0, 10 * time.Second, time.Hour}[i])
				if got := r.want("409 request_in_progress retry").header.Get("Retry-After"); got != want {
					t.Errorf("got Retry-After %q, want %s", got, want)
				}
			}
		}, say(200, "")))
		r.want("200")
		r.wantRecord(dedupe.StateCompleted, 1)
	})
}

func TestS20_WaitIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memory.New(), func(c *edge.Config) { c.Wait = time.Second })
		work := func(http.ResponseWriter, *http.Request) { time.Sleep(1500 * time.Millisecond) }
		r.connect(r.once(work, say(200, "")))
		first := make(chan answer)
		go func() { first <- r.post() }()
		synctest.Wait()
		r.want("409 request_in_progress retry")
		r.want("200 replayed")
		r.collect(first, 1, "200")
	})
}

func TestUnrecordedSuccessIsNotReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memory.New())
		outage := func(http.ResponseWriter, *http.Request) { r.storeDown.Store(true) }
		r.connect(r.once(begin, say(201, receipt), outage))
		r.want(pending)
		r.storeDown.Store(false)
		time.Sleep(2 * time.Hour)
		r.want(pending)
		r.wantRecord(dedupe.StateUnknown, 1)
	})
}

func TestReconciledOutcomeReachesTheClient(t *testing.T) {
	t.Parallel()
	for want, found := range map[string]reconcile.Answer{
		"201 replayed":                  reconcile.CommittedJSON("ch_1"),
		"202 replayed":                  reconcile.Committed(dedupe.Result{Status: 202}),
		omitted:                         reconcile.CommittedUnseen(),
		"201":                           reconcile.NotCommitted("no such charge"),
		"422 operation_failed replayed": reconcile.Failed("a secret"),
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memory.New())
			r.typed(nil, dedupe.Unknown(errDown))
			r.want(pending)
			r.reconcile(found)
			r.typed("ch_2", nil)
			r.want(want)
		})
	}
}

// reconcile runs a reconciler with a ledger of its own, as another process would.
func (r *rig) reconcile(found reconcile.Answer) {
	ledger, ledgerErr := dedupe.NewLedger(r.Store, dedupe.Config{OnAbandoned: dedupe.Reconcile})
	ask := reconcile.Void(func(context.Context, reconcile.Question) (reconcile.Answer, error) { return found, nil })
	runner, err := reconcile.New(ledger, "pay", ask, reconcile.Config{ProviderTimeout: 1, AskAfter: time.Minute})
	if err := errors.Join(ledgerErr, err); err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Hour)
	defer cancel()
	if err := runner.Run(ctx); err != nil {
		r.t.Fatal(err)
	}
}

func TestOperatorReleasesARequestThatUsedUpItsAttempts(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New(), func(c *edge.Config) { c.Ledger.AttemptBound = 1 })
	r.typed(nil, dedupe.Unknown(errDown))
	r.want(pending)
	release := dedupe.Resolve{To: dedupe.StateReleased, Operator: "ann"}
	if _, err := r.edge.Ledger().Apply(t.Context(), r.wantRecord(dedupe.StateUnknown, 1), release); err != nil {
		t.Fatal(err)
	}
	r.typed("ch_1", nil)
	r.want("503 attempts_exhausted retry")
	r.want("201")
	r.want("201 replayed")
}

func TestStatusesInTheOtherModes(t *testing.T) {
	t.Parallel()
	for mode, after500 := range map[dedupe.Mode]string{dedupe.Rerun: "500 retry", dedupe.Reconcile: "500"} {
		r := newRig(t, memory.New(), func(c *edge.Config) { c.Ledger.OnAbandoned = mode })
		r.connect(r.once(say(429, "")))
		r.want("429")
		r.connect(r.once(say(500, "")))
		r.want(after500)
		r.connect(r.once(say(402, ""))) // The 500 may have charged, so the client must not hear "declined".
		r.want(pending)
	}
}

func TestH7_SuccessWaitsForTheOutgoingMessages(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(r.once(enqueue, say(202, receipt)))
	r.senderDown.Store(true)
	r.want("503 outgoing_unsent retry")
	r.want("503 outgoing_unsent retry")
	r.senderDown.Store(false)
	r.want("202 replayed")
	r.want("202 replayed")
	r.wantRecord(dedupe.StateCompleted, 1)

	r.connect(r.once(enqueue, say(402, "")))
	r.want("402", key("declined"))
	if got := r.sent.Load(); got != 1 {
		t.Errorf("got %d messages, want only the accepted request's", got)
	}
}

// A pickyStore refuses every record whose result has a body.
type pickyStore struct {
	dedupe.Store

	refusal error
}

func (s pickyStore) Swap(ctx context.Context, k dedupe.Key, e dedupe.Expect, r dedupe.Record) (dedupe.Record, error) {
	if r.Result != nil && len(r.Result.Body) > 0 {
		return dedupe.Record{}, s.refusal
	}
	return s.Store.Swap(ctx, k, e, r)
}

func TestFailureIsRecordedEvenIfItsResponseDoesNotFit(t *testing.T) {
	t.Parallel()
	r := newRig(t, pickyStore{memory.New(), dedupe.ErrTooLarge})
	r.connect(r.once(say(402, "declined")))
	r.want("402")
	r.want("402 operation_failed replayed")
}

func TestRejectedTransactionHidesTheHandlersSuccess(t *testing.T) {
	t.Parallel()
	r := newRig(t, pickyStore{memory.New(), dedupe.ErrRejected})
	r.connect(r.once(say(201, receipt)))
	r.want("500 handler_failed retry")
	r.connect(r.once(say(201, receipt), func(_ http.ResponseWriter, r *http.Request) {
		edge.Operation(r).OnRejected(dedupe.Permanent)
	}))
	r.want("422 operation_failed")
}
