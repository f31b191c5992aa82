package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/observe"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// S11: first runs, replays and refusals are told apart in events and counts, and both say the same.
func TestCountsAndEventsAgree(t *testing.T) {
	for _, trial := range []string{"", "a trial"} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.cfg.ObserveOnly = observe.Only(trial)
			r.cfg.OnAbandoned, r.cfg.PendingBound = dedupe.RerunUnlessBegun, time.Minute
			r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
				switch id := op.Key().ID; {
				case strings.HasPrefix(id, "declined"):
					return "", dedupe.Permanent(errors.New("declined"))
				case strings.HasPrefix(id, "unknown"):
					return "", dedupe.Unknown(errPlain)
				case strings.HasPrefix(id, "panics") && r.ran(id) == 1:
					panic("a bug")
				case strings.HasPrefix(id, "exhausted"):
					return "", errPlain
				}
				return "done", nil
			}
			for i := range 3 {
				for _, id := range []string{"fine", "declined", "unknown", "panics", "exhausted"} {
					for copied := range 2 {
						m := message(fmt.Sprint(id, i), `{"amount":1}`)
						m.ID = fmt.Sprint(m.ID, copied)
						r.queue.send(m)
					}
				}
				r.queue.send(queue.Message{ID: fmt.Sprint("keyless", i), Body: []byte(`{"amount":1}`)},
					message(fmt.Sprint("fine", i), `{"amount":2}`))
			}
			w := r.start()
			elapse(20 * time.Minute)
			w.stop()
			want := observe.Counts{DeadLettered: map[string]int64{}}
			for _, e := range r.events {
				tally(&want, e)
			}
			got := w.Counts()
			if got.Received != int64(len(r.events)) {
				t.Errorf("%d received, want %d", got.Received, len(r.events))
			}
			if got.Acked != want.Acked || got.Nacked != want.Nacked ||
				got.Abandoned != want.Abandoned || !maps.Equal(got.DeadLettered, want.DeadLettered) ||
				got.Ran != want.Ran || got.Panicked != want.Panicked ||
				got.Claimed != want.Claimed || got.Replayed != want.Replayed ||
				got.Mismatched != want.Mismatched || got.Pending != want.Pending ||
				got.Failed != want.Failed || got.Busy != want.Busy || got.HandedBack != want.HandedBack {
				t.Errorf("counts and events differ\n%s\n%s", got, want)
			}
			if got.Refused[deadletter.MissingKey] != 3 || got.MissingKeyRatio() != 3/float64(got.Received) {
				t.Errorf("%d missing keys of %d, a ratio of %v; want 3",
					got.Refused[deadletter.MissingKey], got.Received, got.MissingKeyRatio())
			}
			if trial == "" &&
				(got.Replayed == 0 || got.Mismatched != 3 || got.Failed == 0 || got.Pending == 0 || got.Panicked != 3) {
				t.Errorf("the run was too poor for this test:\n%s", got)
			}
			claims := got.Claimed + got.Replayed + got.Failed + got.Busy + got.Pending + got.Exhausted + got.Mismatched
			if got.MismatchRatio() != float64(got.Mismatched)/float64(claims) {
				t.Errorf("mismatch ratio %v, want %d of %d", got.MismatchRatio(), got.Mismatched, claims)
			}
			if trial != "" {
				return
			}
			for _, want := range []string{
				"replayed", "dead letter: idempotency_key_missing", "dead letter: idempotency_key_reuse", "%",
			} {
				if !strings.Contains(got.String(), want) {
					t.Errorf("the report lacks %q:\n%s", want, got)
				}
			}
		})
	}
}

func tally(n *observe.Counts, e consumer.Event) {
	one := func(is bool, to *int64) {
		if is {
			*to++
		}
	}
	one(e.Disposition == queue.Acked, &n.Acked)
	one(e.Disposition == queue.Nacked, &n.Nacked)
	one(e.Disposition == queue.Abandoned, &n.Abandoned)
	if e.Disposition == queue.DeadLettered {
		n.DeadLettered[e.Reason]++
	}
	one(e.Ran, &n.Ran)
	one(e.Panicked, &n.Panicked)
	one(e.HandedBack, &n.HandedBack)
	one(e.Outcome == dedupe.OutcomeClaimed, &n.Claimed)
	one(e.Outcome == dedupe.OutcomeReplay, &n.Replayed)
	one(e.Outcome == dedupe.OutcomeMismatch, &n.Mismatched)
	one(e.Outcome == dedupe.OutcomePending, &n.Pending)
	one(e.Outcome == dedupe.OutcomeFailed, &n.Failed)
	one(e.Outcome == dedupe.OutcomeBusy, &n.Busy)
}

// A dead letter that could not be made is a nack in the counts, and the refusal is counted all the same.
func TestCountsOfWhatCouldNotBeDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		log := &page{}
		r.cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
		r.queue.faults.deadLetter = func(*queue.Message) error { return queue.ErrNoDeadLetter }
		r.queue.send(queue.Message{ID: "m", Body: []byte(`{"amount":1}`)})
		w := r.start()
		elapse(time.Minute)
		w.stop()
		if n := w.Counts(); n.Refused[deadletter.MissingKey] != 1 || n.Nacked != 1 || len(n.DeadLettered) != 0 {
			t.Errorf("counts %+v, want a missing key, a nack, no dead letter", n)
		}
		want := "could not be dead-lettered; it will come back"
		if !strings.Contains(log.String(), want) || !strings.Contains(log.String(), deadletter.MissingKey) {
			t.Errorf("the log does not say that it %s, and for what reason it was to be:\n%s", want, log)
		}
	})
}

func TestRatiosOfNothing(t *testing.T) {
	t.Parallel()
	var n observe.Counts
	if n.MissingKeyRatio() != 0 || n.ReplayRatio() != 0 || n.BusyRatio() != 0 || n.MismatchRatio() != 0 {
		t.Error("a ratio of nothing is not 0")
	}
	if !strings.Contains(n.String(), "deliveries 0") {
		t.Errorf("the report of nothing:\n%s", n)
	}
}

// A body that decodes and has no digest is refused as one that does not decode, once, whatever else is wrong with its
// message.
func TestCountsOfBodiesWithoutDigest(t *testing.T) {
	for _, trial := range []string{"", "a trial"} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.cfg.ObserveOnly = observe.Only(trial)
			const text = `{"amount":1,"amount":2}`
			old := message("old", text)
			sentAgo(30 * 24 * time.Hour)(&old)
			r.queue.send(message("k", text), old)
			w := r.start()
			elapse(5 * time.Second)
			w.stop()
			want := map[string]int64{deadletter.MalformedBody: 1, deadletter.OlderThanWindow: 1}
			if n := w.Counts(); !maps.Equal(n.Refused, want) {
				t.Errorf("observe only %q: refused %v, want %v", trial, n.Refused, want)
			}
		})
	}
}

// Messages nacked behind a failed or slow head made no claim, so they do not affect the claim ratios.
func TestCountsOfWhatGoesBackBehindAHead(t *testing.T) {
	for name, head := range map[string]func(context.Context, int) error{
		"fails once": func(_ context.Context, run int) error {
			if run == 1 {
				return errPlain
			}
			return nil
		},
		"takes long": func(ctx context.Context, _ int) error { return wait(ctx, 30*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "a" {
						return "done", head(ctx, r.ran("a"))
					}
					return "done", nil
				}
				r.queue.send(grouped("g", "a", "b", "c", "d", "e")...)
				w := r.start()
				elapse(10 * time.Minute)
				w.stop()
				r.wantEmpty()
				n := w.Counts()
				if n.BusyRatio() != 0 || n.HandedBack < 4 || n.Claimed != n.Ran {
					t.Errorf("busy %d of %d claims answered, want none, and four that were handed back\n%s",
						n.Busy, n.Claimed+n.Busy, n)
				}
				for _, e := range r.told("m-b")[:1] {
					if !e.HandedBack || e.Outcome != 0 || e.Disposition != queue.Nacked {
						t.Errorf("told %+v, want it handed back without a claim", e)
					}
				}
				if !strings.Contains(n.String(), "handed back unseen") {
					t.Errorf("the report does not tell of it:\n%s", n)
				}
			})
		})
	}
}

// A duplicate of an operation that runs in this process is reported with the outcome that its claim would have had.
func TestCountsOfCopiesOfWhatRuns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, 15*time.Second)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "again"
		r.queue.send(message("k", `{"amount":1}`), again)
		w := r.start()
		elapse(time.Minute)
		w.stop()
		if n := w.Counts(); n.Busy != 1 || n.HandedBack != 0 {
			t.Errorf("%d busy and %d handed back, want the copy busy\n%s", n.Busy, n.HandedBack, n)
		}
	})
}
