package consumer_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/observe"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// What is claimed is settled by the handler's outcome, so that later copies are recognised.
func TestObserveOnlyRecordsOutcomes(t *testing.T) {
	observing(t, func(t *testing.T, r *rig) {
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Second)
		r.wantState("k", dedupe.StateCompleted)
		if v := r.first("m-k").WouldHave; v.Disposition != queue.Acked || !v.Runs || v.Reason != "" {
			t.Errorf("would have: %+v, want run and acked", v)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "again"
		r.queue.send(again)
		elapse(time.Second)
		w.stop()
		r.wantRuns("k", 2)
		e := r.first("again")
		if e.WouldHave.Reason != observe.Replayed || e.Outcome != dedupe.OutcomeReplay || e.Replayed {
			t.Errorf("told %+v, want a claim that was answered with a replay, and a run", e)
		}
		r.wantEmpty()
		if n := w.Counts(); n.Claimed != 1 || n.Replayed != 1 || n.ReplayRatio() != 0.5 {
			t.Errorf("counts %+v, want one claim and one replay", n)
		}
	})
}

// A plain error is a nack with a back-off by deliveries: no attempt bound of the record's moves the message away.
func TestObserveOnlyRetriesWithoutABound(t *testing.T) {
	for _, mode := range []dedupe.Mode{dedupe.Rerun, dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		t.Run(mode.String(), func(t *testing.T) {
			observing(t, func(t *testing.T, r *rig) {
				r.cfg.OnAbandoned, r.cfg.Ledger.AttemptBound = mode, 2
				r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if _, err := op.Begin(ctx, "charge"); err != nil {
						t.Errorf("Begin failed: %v", err)
					}
					if r.ran("k") < 8 {
						return "", errPlain
					}
					return "done", nil
				}
				r.queue.send(message("k", `{"amount":1}`))
				r.work(time.Hour)
				r.wantRuns("k", 8)
				r.wantEmpty()
				r.wantState("k", dedupe.StateCompleted) // nobody has to settle what a later delivery mended
				if res := r.store.record(keyOf("k")).Result; res == nil || string(res.Body) != `"done"` {
					t.Errorf("stored result %+v, want that of the run that succeeded", res)
				}
				e := r.queue.entry("m-k")
				if len(e.receives) != 8 || len(e.delays) != 7 {
					t.Errorf("%d deliveries and %d nacks, want 8 and 7", len(e.receives), len(e.delays))
				}
				for i, d := range e.delays {
					if most := time.Second << i; d > most || d < time.Second/2 {
						t.Errorf("nack %d for %v, want at most %v", i, d, most)
					}
				}
				exhausted := slices.ContainsFunc(r.told("m-k"), func(e consumer.Event) bool {
					return e.WouldHave.Reason == deadletter.Exhausted
				})
				if exhausted != (mode == dedupe.Rerun) {
					t.Errorf("told of an exhausted one: %v", exhausted)
				}
			})
		})
	}
}

// A permanent error dead-letters the message, with or without a claim. A requested delay is honoured.
func TestObserveOnlyObeysTheHandler(t *testing.T) {
	observing(t, func(t *testing.T, r *rig) {
		r.store.put(r.settledRecord("shadow", dedupe.StateCompleted))
		r.handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "later" && r.ran("later") == 1 {
				return "", dedupe.RetryAfter(errPlain, time.Minute)
			}
			return "", dedupe.Permanent(errors.New("card declined"))
		}
		r.queue.send(message("claimed", `{"amount":1}`),
			message("shadow", `{"amount":1}`), message("later", `{"amount":1}`))
		r.work(time.Hour)
		for _, id := range []string{"m-claimed", "m-shadow"} {
			if d := r.wantDead(id, deadletter.Failed); d.Detail != "card declined" {
				t.Errorf("dead letter %+v, want the handler's words", d)
			}
		}
		r.wantDead("m-later", deadletter.Permanent) // an earlier attempt may have had an effect
		if d := r.queue.entry("m-later").delays; !slices.Equal(d, []time.Duration{time.Minute}) {
			t.Errorf("nacked for %v, want what the handler asked for", d)
		}
	})
}

func TestObserveOnlyPanicsCount(t *testing.T) {
	observing(t, func(t *testing.T, r *rig) {
		r.store.fail(errBroken)
		r.handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.ran("k") == 1 {
				panic("a bug")
			}
			return "done", nil
		}
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Minute)
		w.stop()
		r.wantRuns("k", 2)
		r.wantEmpty()
		if n := w.Counts(); n.Panicked != 1 || n.Nacked != 1 || n.Acked != 1 {
			t.Errorf("counts %+v, want a panic that was nacked, then an ack", n)
		}
	})
}

// A body that the decoder refuses is left to the broker's bound of deliveries.
func TestObserveOnlyHandsBackWhatCannotBeDecoded(t *testing.T) {
	observing(t, func(t *testing.T, r *rig) {
		r.queue.send(message("k", `{"amount":"much"}`))
		w := r.start()
		elapse(time.Minute)
		w.stop()
		r.wantNothingRan()
		if dead := r.queue.letters(); len(dead) != 0 || r.queue.left() != 1 {
			t.Errorf("dead letters %+v, want the message kept", dead)
		}
		if n := len(r.queue.entry("m-k").receives); n < 3 || n > 60 {
			t.Errorf("%d deliveries in a minute, want a back-off", n)
		}
		if v := r.first("m-k").WouldHave; v.Disposition != queue.DeadLettered || v.Reason != deadletter.MalformedBody {
			t.Errorf("would have: %+v", v)
		}
		if n := w.Counts(); n.Refused[deadletter.MalformedBody] != n.Received || n.Received == 0 {
			t.Errorf("counts %+v, want each delivery refused for its body", n)
		}
	})
}
