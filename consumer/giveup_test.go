package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

var errLocked = dedupe.NotCommitted(errors.New("the account is locked"))

// orGiveUp is what the guide shows. Its notice writes down the record's state.
func (r *rig) orGiveUp(ctx context.Context, err error) error {
	if !consumer.LastAttempt(ctx, err) {
		return err
	}
	return dedupe.GiveUp(err, func(ctx context.Context) error {
		r.Queue.Journal.Add("notice while %s, context: %v", r.Store.Record(keyOf("k")).State, ctx.Err())
		return nil
	})
}

func (r *rig) wantNotices(n int) {
	r.T.Helper()
	got := workertest.WithPrefix(r.Queue.Journal.All(), "notice")
	if want := slices.Repeat([]string{"notice while failed, context: <nil>"}, n); !slices.Equal(got, want) {
		r.T.Errorf("got %q, want %q", got, want)
	}
}

// givingUp runs test for each kind of handler and recovery. bank answers the request of each run, counted from 1.
func givingUp(t *testing.T, bank func(run int) error, test func(*testing.T, *rig)) {
	t.Helper()
	call := func(r *rig) {
		r.Call(func(ctx context.Context, _ string, _ order) (string, error) {
			return "id", r.orGiveUp(ctx, bank(r.Ran("k")))
		})
	}
	steps := func(r *rig) {
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			id, err := dedupe.Step(ctx, op, operation, func(context.Context, string) (string, error) {
				return "id", bank(r.Ran("k"))
			})
			return id, r.orGiveUp(ctx, err)
		}
	}
	job := func(r *rig) {
		r.Job(func(ctx context.Context, _ order) error { return r.orGiveUp(ctx, bank(r.Ran("k"))) })
	}
	sameKey := func(r *rig) { r.Config.Recovery = dedupe.SameKey(100 * time.Hour) }
	lookUp := func(r *rig) { r.LookUp(workertest.Finds(false, nil)) }
	atMostOnce := func(r *rig) { r.Config.Recovery = dedupe.AtMostOnce() }
	for name, setUp := range map[string][]func(*rig){
		"Call, AtLeastOnce": {call}, "Call, SameKey": {call, sameKey}, "Call, LookUp": {call, lookUp},
		"Call, AtMostOnce": {call, atMostOnce}, "steps, SameKey": {steps, sameKey}, "steps, LookUp": {steps, lookUp},
		"Job, AtLeastOnce": {job}, "Job, AtMostOnce": {job, atMostOnce},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				for _, set := range setUp {
					set(r)
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				test(t, r)
			})
		})
	}
}

func TestDuplicateDoesNotRunAfterItsHandlerGaveUp(t *testing.T) {
	for runs, err := range map[int]error{5: errLocked, 1: dedupe.Permanent(errBroken)} {
		givingUp(t, func(int) error { return err }, func(t *testing.T, r *rig) {
			r.Work(time.Hour)
			r.Queue.Send(message("k", `{"amount":1}`))
			r.Work(time.Minute)
			r.WantRuns("k", runs)
			r.WantState("k", store.StateFailed)
			r.wantNotices(1)
			letters := r.Queue.Letters()
			if len(letters) != 2 || letters[0].Reason != deadletter.GivenUp || letters[1].Reason != deadletter.GivenUp {
				t.Errorf("got %+v, want two letters that were given up", letters)
			}
		})
	}
}

func TestOnlyARepeatableJobGivesUpInDoubt(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, errs := range map[string][5]error{
		"the first attempt":  {errPlain, errLocked, errLocked, errLocked, errLocked},
		"the last attempt":   {errLocked, errLocked, errLocked, errLocked, errPlain},
		"before a decline":   {errPlain, dedupe.Permanent(errBroken)},
		"an unknown outcome": {errLocked, errLocked, errLocked, errLocked, dedupe.Unknown(errPlain)},
		"beside a refusal":   {errLocked, errLocked, errLocked, errLocked, errors.Join(errLocked, context.Canceled)},
	} {
		t.Run(name, func(t *testing.T) {
			givingUp(t, func(run int) error { return errs[run-1] }, func(t *testing.T, r *rig) {
				r.Work(2 * time.Hour)
				if strings.HasSuffix(t.Name(), "Job,_AtLeastOnce") && name != "an unknown outcome" {
					r.wantJobGivenUp() // This is the one exception.
					return
				}
				r.wantNotices(0)
				if rec := r.Store.Record(keyOf("k")); rec.Finished() || rec.Attention.Reasons == 0 {
					t.Errorf("got %s with attention %d, want it left to a person", rec.State, rec.Attention.Reasons)
				}
			})
		})
	}
}

func TestHalfDoneOperationIsNotGivenUp(t *testing.T) {
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			_, err := dedupe.Step(ctx, op, "hold", func(context.Context, string) (string, error) { return "h1", nil })
			return "", r.orGiveUp(ctx, errors.Join(err, errLocked))
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.wantNotices(0)
		r.WantDead("m-k", deadletter.Exhausted)
	})
}

func TestNoAttemptIsTheLastInTheFirstDayOfAnOutage(t *testing.T) {
	basetest.SkipIfShort(t)
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Recovery = dedupe.SameKey(100 * time.Hour)
		r.Config.Ledger.AttemptBound = 1
		r.Call(func(ctx context.Context, _ string, _ order) (string, error) {
			if r.Ran("k") == 2 { // An attempt during an outage counts as a refusal, whatever its error.
				return "", r.orGiveUp(ctx, errLocked)
			}
			return "", r.orGiveUp(ctx, dedupe.RetryAfter(dedupe.Unavailable(errBroken), 10*time.Minute))
		})
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		defer w.Stop()
		elapse(23 * time.Hour)
		r.WantState("k", store.StateRetryable)
		elapse(3 * time.Hour)
		r.wantNotices(1)
		r.WantDead("m-k", deadletter.GivenUp)
	})
}

func TestAttemptThatAStopInterruptsIsNotTheLast(t *testing.T) {
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 1
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			return "", r.orGiveUp(ctx, errLocked)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Second)
		r.wantNotices(0)
		r.WantState("k", store.StateRetryable)
	})
}

func TestWrongSetUpGivesNothingUp(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.LookUp(workertest.Finds(false, nil))
		r.Config.Ledger.AttemptBound = 1
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			_, err := dedupe.Step(ctx, op, "book", func(context.Context, string) (string, error) { return "", nil })
			if consumer.LastAttempt(ctx, err) {
				t.Error("got the last attempt, although it is not counted")
			}
			return "", dedupe.GiveUp(err, nil)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		w.Cancel()
		if err := <-w.Done; !errors.Is(err, dedupe.ErrSetup) {
			t.Errorf("got %v, want the wrong set-up", err)
		}
		r.WantState("k", store.StateRetryable)
	})
}

func TestNoticeWaitsForTheStoredFailure(t *testing.T) {
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 1
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			r.Store.Fail(errBroken)
			return "", r.orGiveUp(ctx, errLocked)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		r.WantRuns("k", 1)
		r.wantNotices(0)
	})
}

func TestDeadLetterSaysThatTheNoticeFailed(t *testing.T) {
	for name, notice := range map[string]func(context.Context) error{
		"error":   func(context.Context) error { return errBroken },
		"panic":   func(context.Context) error { panic("no mail") },
		"timeout": func(ctx context.Context) error { return wait(ctx, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Handle = workertest.Fails(fmt.Errorf("paying: %w", dedupe.GiveUp(errLocked, notice)))
				r.Queue.Send(message("k", `{"amount":1}`))
				r.Work(time.Minute)
				if got := r.WantDead("m-k", deadletter.GivenUp).Detail; !strings.Contains(got, "its notice failed") {
					t.Errorf("got %q, want it to say that the notice failed", got)
				}
			})
		})
	}
}

func TestGivingUpAnInnerOperationDoesNotEndTheOuter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		ledger, err := dedupe.NewLedger(r.Store, dedupe.Config{})
		if err != nil {
			t.Fatal(err)
		}
		notices := 0
		notice := func(context.Context) error {
			notices++
			return nil
		}
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			_, err := dedupe.Do(ctx, ledger, dedupe.Key{Operation: "inner", ID: "k"}, []byte("1"), dedupe.AtLeastOnce(),
				func(context.Context, *dedupe.Operation) (int, error) { return 0, dedupe.GiveUp(errLocked, notice) })
			return "", dedupe.NotCommitted(err)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.WantDead("m-k", deadletter.Exhausted)
		if notices != 1 {
			t.Errorf("got %d notices of the inner operation, want 1", notices)
		}
	})
}

func (r *rig) wantJobGivenUp() {
	r.T.Helper()
	got := workertest.WithPrefix(r.Queue.Journal.All(), "notice")
	if want := []string{"notice while terminated, context: <nil>"}; !slices.Equal(got, want) {
		r.T.Errorf("got %q, want %q", got, want)
	}
	for _, l := range r.Queue.Letters() {
		if l.Reason != deadletter.Terminated || !strings.Contains(l.Detail, "may have taken effect") {
			r.T.Errorf("got %s: %s, want a terminated job that may have taken effect", l.Reason, l.Detail)
		}
	}
}

func TestJobGivesUpAfterPlainErrors(t *testing.T) {
	for name, work := range map[string]func(context.Context) error{
		"errors":   func(context.Context) error { return errPlain },
		"timeouts": func(ctx context.Context) error { return wait(ctx, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Timeout = time.Second
				r.Job(func(ctx context.Context, _ order) error { return r.orGiveUp(ctx, work(ctx)) })
				for range 2 {
					r.Queue.Send(message("k", `{"amount":1}`))
					r.Work(time.Hour)
				}
				r.WantRuns("k", 5)
				r.wantJobGivenUp()
				if got := len(r.Queue.Letters()); got != 2 {
					t.Errorf("got %d dead letters, want 2", got)
				}
			})
		})
	}
}

func TestJobCannotEndWhatAnotherHandlerHasRun(t *testing.T) {
	for _, last := range []error{errPlain, dedupe.Permanent(errBroken)} {
		givingUp(t, func(int) error { return errLocked }, func(t *testing.T, r *rig) {
			r.Work(time.Millisecond)
			r.WantRuns("k", 1)
			r.Config.Recovery = dedupe.AtLeastOnce()
			r.Job(func(ctx context.Context, _ order) error {
				if r.Ran("k") == 2 {
					return errPlain
				}
				return r.orGiveUp(ctx, last)
			})
			r.Work(time.Hour)
			if strings.Contains(t.Name(), "Job,_AtLeastOnce") {
				r.wantJobGivenUp()
				return
			}
			r.wantNotices(0)
			r.WantState("k", store.StateRetryable)
		})
	}
}
