package consumer_test

import (
	"context"
	"errors"
	"math"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

const runsLong = `WARN msg="a handler runs unusually long" operation=pay `

func hangs(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

func TestHangingHandlerIsLoggedAndEndsAfterAnHour(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Handle = hangs
		r.Queue.Send(message("k", `{}`))
		w := r.Start()
		defer w.Stop()
		elapse(59 * time.Minute)
		wantLines(t, log, runsLong+`for=(10|20|40)m0s timeout=1h0m0s key_hash=\w+ message_id=`, 3)
		wantLines(t, log, "handler failed", 0)
		elapse(2 * time.Minute)
		wantLines(t, log, `err="context deadline exceeded \(the handler's Timeout of 1h0m0s is over\)" attempt=1 `, 1)
		r.WantRuns("k", 2)
	})
}

func TestEachTimeoutUsesAnAttempt(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Config.Timeout, r.Handle = time.Minute, hangs
		r.Queue.Send(message("k", `{}`))
		r.Work(time.Hour)
		r.WantRuns("k", 5)
		r.WantDead(r.Events[0].MessageID, deadletter.Exhausted)
		wantLines(t, log, runsLong+"for=30s timeout=1m0s", 5)
		wantLines(t, log, runsLong, 5)
	})
}

func TestHandlerThatReturnsInTimeIsNotLogged(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Handle = workertest.Takes(9 * time.Minute)
		r.Queue.Send(message("k", `{}`))
		r.Work(2 * time.Hour)
		r.WantEmpty()
		wantLines(t, log, "WARN", 0)
	})
}

func TestNoTimeoutLetsAHandlerRunForHours(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		log := r.logged()
		r.Config.Timeout, r.Handle = consumer.NoTimeout, workertest.Takes(3*time.Hour)
		r.Queue.Send(message("k", `{}`))
		r.Work(4 * time.Hour)
		r.WantRuns("k", 1)
		r.WantEmpty()
		wantLines(t, log, runsLong+`for=\w+ timeout=none`, 5)
	})
}

func TestHandlerThatIgnoresItsTimeoutKeepsItsOperationAndItsSuccessCounts(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Timeout, r.Handle = time.Minute, workertest.InStep(workertest.Blocks(20*time.Minute))
		r.Queue.Send(message("k", `{}`))
		first := r.Start()
		defer first.Stop()
		elapse(time.Second)
		second := r.Start()
		defer second.Stop()
		elapse(19 * time.Minute)
		if h := first.Health(); h.LeftBehind != 1 || !h.Ready() {
			t.Errorf("got %+v, want a ready worker that has left the handler behind", h)
		}
		if !r.Store.Record(keyOf("k")).Lease.LockedUntil.After(time.Now()) {
			t.Error("the lease is no longer renewed")
		}
		elapse(2 * time.Minute)
		r.WantRuns("k", 1)
		r.WantState("k", store.StateCompleted)
		r.WantEmpty()
		if len(r.Events) != 1 {
			t.Errorf("got %d deliveries, want the message hidden until its ack", len(r.Events))
		}
	})
}

func TestTimeoutInAStepLeavesItInDoubt(t *testing.T) {
	t.Parallel()
	for name, report := range map[string]func(error) error{
		"plain": func(err error) error { return err },
		// An HTTP client returns the cause of the context, and the request may have arrived all the same.
		"unavailable": func(err error) error { return dedupe.Unavailable(&url.Error{Op: "Post", Err: err}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(_ *testing.T, r *rig) {
				r.Config.Timeout, r.Config.Recovery = time.Minute, dedupe.AtMostOnce()
				r.Call(func(ctx context.Context, _ string, _ order) (string, error) {
					return "", report(wait(ctx, time.Hour))
				})
				r.Queue.Send(message("k", `{}`))
				r.Work(time.Hour)
				r.WantRuns("k", 1)
				r.WantState("k", store.StateUnknown)
			})
		})
	}
}

func TestNoStepBeginsAfterTheTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Timeout, r.Config.Recovery = time.Minute, dedupe.SameKey(24*time.Hour)
		var paid, booked []int // the runs in which that happened
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if _, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				paid = append(paid, r.Ran("k"))
				elapse(2 * time.Minute)
				return "p", nil
			}); err != nil {
				return "", err
			}
			return dedupe.Step(ctx, op, "book", func(context.Context, string) (string, error) {
				booked = append(booked, r.Ran("k"))
				return "b", nil
			})
		}
		r.Queue.Send(message("k", `{}`))
		r.Work(time.Hour)
		r.WantEmpty()
		if len(paid) != 1 || len(booked) != 1 || booked[0] != 2 {
			t.Errorf("paid in the runs %v and booked in %v, want [1] and [2]", paid, booked)
		}
	})
}

func TestOnlyThreeTimeoutsAfterARefusalCostNoAttempts(t *testing.T) {
	t.Parallel()
	for _, timeouts := range []int{3, 4} {
		inBubble(t, func(_ *testing.T, r *rig) {
			r.Config.Timeout, r.Config.Ledger.AttemptBound = time.Minute, 1
			back := time.Now().Add(time.Hour)
			r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
				switch {
				case r.Ran("k")%(1+timeouts) == 1:
					return "", dedupe.Unavailable(errBroken)
				case time.Now().Before(back):
					return hangs(ctx, op, o)
				}
				return "done", nil
			}
			r.Queue.Send(message("k", `{}`))
			r.Work(2 * time.Hour)
			if timeouts > 3 {
				r.WantRuns("k", 1+timeouts)
				r.WantDead("m-k", deadletter.Exhausted)
				return
			}
			r.WantState("k", store.StateCompleted)
			r.WantEmpty()
		})
	}
}

func TestStopAfterATimeoutDoesNotGiveTheAttemptBack(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Timeout, r.Config.Drain, r.Config.Ledger.AttemptBound = time.Second, time.Second, 1
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(4 * time.Second)
			return "", errPlain
		}
		r.Queue.Send(message("k", `{}`))
		r.Work(2 * time.Second)
		r.WantDead(r.Events[0].MessageID, deadletter.Exhausted)
	})
}

func TestTheEndOfABatchShortensTheTimeout(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]time.Duration{
		time.Minute:        time.Minute,
		time.Hour:          15 * time.Minute,
		consumer.NoTimeout: 15 * time.Minute,
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
			defer cancel()
			batchEnds, _ := ctx.Deadline()
			r.Config.Timeout = timeout
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				if deadline, _ := ctx.Deadline(); deadline.After(batchEnds) {
					t.Errorf("the handler's deadline is %v after the batch's", deadline.Sub(batchEnds))
				}
				return "", wait(ctx, 2*time.Hour)
			}
			r.Queue.Send(message("k", `{}`))
			messages, err := r.Queue.Receive(ctx, 1)
			if err != nil {
				t.Fatal(err)
			}
			batch, err := r.Consumer().Handle(ctx, messages)
			events := batch.Events
			if err != nil {
				t.Fatal(err)
			}
			e, attempts := events[0], r.Store.Record(keyOf("k")).Retry.Attempt
			timedOut := errors.Is(e.Err, context.DeadlineExceeded) && e.Duration.Round(time.Second) == want
			if !timedOut || e.Delay == 0 || attempts != 1 {
				t.Errorf("Timeout %v: got %+v and %d attempts, want a timeout after %v, a back-off and 1 attempt",
					timeout, e, attempts, want)
			}
		})
	}
}

func TestTimeoutWithoutMeasureIsRefused(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{30, -time.Second, math.MaxInt64} {
		cfg := consumer.Config{Recovery: dedupe.AtLeastOnce(), Timeout: timeout}
		_, err := workertest.New(operation, workertest.NewQueue(time.Second), workertest.NewStore(), noop(), cfg)
		if err == nil || !strings.Contains(err.Error(), "consumer.NoTimeout") {
			t.Errorf("%v: got %v, want an error that names consumer.NoTimeout", timeout, err)
		}
	}
}
