package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func TestClaimedIsCompletedBeforeItIsAcked(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Second)
		want := []string{"store in_progress k", "run k", "store completed k", "ack m-k", "close"}
		if got := r.Queue.Journal.All(); !slices.Equal(got, want) {
			t.Errorf("order of calls %q, want %q", got, want)
		}
		e := r.First("m-k")
		if e.Disposition != queue.Acked || e.Outcome != dedupe.OutcomeClaimed ||
			!e.Ran || e.Replayed || e.Err != nil || e.Key != keyOf("k") {
			t.Errorf("told %+v, want a run that was acked", e)
		}
		r.WantEmpty()
	})
}

func TestReplayIsAckedWithoutARun(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		again := message("k", `{ "amount" : 1 }`)
		again.ID = "again"
		r.Queue.Send(again)
		elapse(time.Second)
		w.Stop()
		r.WantRuns("k", 1)
		e := r.First("again")
		if e.Disposition != queue.Acked || !e.Replayed || e.Ran || e.Outcome != dedupe.OutcomeReplay {
			t.Errorf("told %+v, want a replay that was acked", e)
		}
		r.WantEmpty()
	})
}

func TestFailedIsDeadLetteredWithTheStoredCause(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Fails(dedupe.Permanent(errors.New("card declined")))
		copied := message("k", `{"amount":1}`)
		copied.ID = "copy"
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		r.Queue.Send(copied)
		elapse(time.Second)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantState("k", store.StateFailed)
		for _, id := range []string{"m-k", "copy"} {
			d := r.WantDead(id, deadletter.Failed)
			if d.Detail != "card declined" || letterid.Parse(d.Identity).Key() != keyOf("k") || d.Attempts != 1 {
				t.Errorf("dead letter %+v, want the stored cause, the key's hash and one attempt", d.Disposal)
			}
		}
	})
}

func TestExhaustedAtTheReleaseIsDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 3
		r.Handle = workertest.Fails(errPlain)
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Hour)
		r.WantRuns("k", 3)
		d := r.WantDead("m-k", deadletter.Exhausted)
		if d.Attempts != 3 || !strings.Contains(d.Detail, errPlain.Error()) ||
			!strings.Contains(d.Detail, "back to its queue") {
			t.Errorf("dead letter %+v, want three attempts, the cause and how to redrive", d.Disposal)
		}
		rec := r.Store.Record(keyOf("k"))
		if rec.State != store.StateRetryable || rec.NeedsAttention&store.AttentionExhausted == 0 || rec.Attempt != 0 {
			t.Errorf("record %+v, want it retryable, listed as exhausted, and at attempt 0", rec)
		}
		want := []string{"run k", "store retryable k", "dead m-k attempts_exhausted"}
		if got := r.Queue.Journal.All(); !slices.Equal(got[len(got)-len(want):], want) {
			t.Errorf("got the calls %q, want them to end with %q", got, want)
		}
		r.Queue.Redrive()
		elapse(time.Hour)
		w.Stop()
		r.WantRuns("k", 6) // a redrive is a new series
	})
}

// A worker that dies in its last attempt leaves a record that a claim finds exhausted.
func TestExhaustedAtTheClaimIsDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Put(r.abandoned("k", store.Rerun, 5))
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		r.WantRuns("k", 0)
		d := r.WantDead("m-k", deadletter.Exhausted)
		if d.Attempts != 5 || !strings.Contains(d.Detail, "back to its queue") {
			t.Errorf("dead letter %+v, want five attempts and how to redrive", d.Disposal)
		}
		if e := r.First("m-k"); e.Outcome != dedupe.OutcomeExhausted || e.Reason != deadletter.Exhausted {
			t.Errorf("told %+v, want the outcome exhausted", e)
		}
	})
}

// abandoned is a record whose owner died an hour ago, of the request that message("…", `{"amount":1}`) makes.
func (r *rig) abandoned(id string, mode store.Mode, attempt int) store.Record {
	ago := time.Now().Add(-time.Hour).UTC()
	return store.Record{
		Schema: store.SchemaVersion, Key: keyOf(id), Fingerprint: r.digest(id),
		State: store.StateInProgress, Mode: mode,
		Revision: "r1", Owner: "dead", Fence: ago.UnixMilli(), Attempt: attempt, LockedUntil: ago.Add(time.Minute),
		OwnerWroteAt: ago, FirstAttemptAt: ago, CreatedAt: ago, ClaimedAt: ago,
	}
}

func (r *rig) digest(id string) string {
	r.T.Helper()
	req, err := ledgertest.Engine(r.Consumer().Ledger()).Request(keyOf(id), []byte(`{"amount":1}`))
	if err != nil {
		r.T.Fatal(err)
	}
	return req.Digest
}

func TestPermanentWhileDoubtfulHasAReasonOfItsOwn(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.Ran("k") == 1 {
				return "", errPlain
			}
			return "", dedupe.Permanent(errors.New("card declined"))
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.WantRuns("k", 2)
		r.WantState("k", store.StateRetryable)
		if d := r.WantDead("m-k", deadletter.Permanent); !strings.Contains(d.Detail, "card declined") {
			t.Errorf("dead letter %+v, want the cause", d.Disposal)
		}
	})
}

// The back-off doubles up to its bound. Jitter spreads fifty messages over the upper half of each delay.
func TestRetryableComesBackAfterABackoff(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Backoff, r.Config.BackoffMax = 8*time.Second, 20*time.Second
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Attempt() < 5 {
				return "", errPlain
			}
			return "done", nil
		}
		r.SendMany("k", 50)
		r.Work(time.Hour)
		r.WantEmpty()
		longest, shortest := make([]time.Duration, 4), []time.Duration{time.Hour, time.Hour, time.Hour, time.Hour}
		for i := range 50 {
			delays := r.Queue.Entry(fmt.Sprint("m-k", i)).Delays
			if len(delays) != 4 {
				t.Fatalf("delays %v, want four", delays)
			}
			for n, d := range delays {
				longest[n], shortest[n] = max(longest[n], d), min(shortest[n], d)
			}
		}
		for n, most := range []time.Duration{8 * time.Second, 16 * time.Second, 20 * time.Second, 20 * time.Second} {
			if longest[n] > most || longest[n] < most*5/6 || shortest[n] < most/2 || shortest[n] > most*2/3 {
				t.Errorf("delays after attempt %d are from %v to %v, want them spread up to %v",
					n+1, shortest[n], longest[n], most)
			}
		}
	})
}

func TestNewerSchemaGoesBackAndStopsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		rec := r.abandoned("newer", store.Rerun, 1)
		rec.Schema = store.SchemaVersion + 1
		r.Store.Put(rec)
		r.Queue.Send(message("newer", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		if h := w.Health(); h.StoreErr != nil || !h.Ready() {
			t.Errorf("health %+v, want the gate open", h)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		elapse(time.Second)
		w.Stop()
		r.WantRuns("k", 1)
		r.WantRuns("newer", 0)
		e := r.First("m-newer")
		if e.Disposition != queue.Nacked || !errors.Is(e.Err, store.ErrNewerSchema) || e.Delay < time.Minute {
			t.Errorf("told %+v, want it handed back for a lease with the cause", e)
		}
		if got := r.Store.Record(keyOf("newer")); got.Revision != "r1" {
			t.Errorf("the newer record was written: %+v", got)
		}
	})
}

// The number of receives of a message whose operation runs elsewhere grows with the logarithm of the time, up to one an
// hour.
func TestBusyIsReceivedEverMoreRarely(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		other := r.Consumer() // another process: it meets this one in the store only
		claimed := make(chan struct{})
		go func() {
			req, err := ledgertest.Engine(other.Ledger()).Request(keyOf("k"), []byte(`{"amount":1}`))
			if err != nil {
				t.Error(err)
			}
			a, err := ledgertest.Engine(other.Ledger()).Claim(t.Context(), req)
			if err != nil {
				t.Error(err)
			}
			close(claimed)
			ledgertest.Run(t.Context(), a.Operation, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				elapse(5 * time.Hour)
				return dedupe.Result{}, nil
			})
		}()
		<-claimed
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(7 * time.Hour)
		r.WantRuns("k", 0)
		r.WantEmpty()
		e := r.Queue.Entry("m-k")
		if n := len(e.Receives); n < 8 || n > 14 {
			t.Errorf("%d receives in five hours, want about the logarithm of an hour over a lease, and one an hour", n)
		}
		for i, d := range e.Delays {
			ran := e.Receives[i].Sub(e.Receives[0])
			if d < min(ran, time.Hour) || d < 40*time.Second || d > 66*time.Minute {
				t.Errorf("after %v it went back for %v, want at least as long and at least the rest of the lease",
					ran, d)
			}
		}
	})
}
