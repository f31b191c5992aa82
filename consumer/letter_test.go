package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A dead letter tells its operation's history, so that whoever opens it needs no second place to look.
func TestDeadLetterTellsTheHistory(t *testing.T) {
	for name, c := range map[string]struct {
		end     error
		steps   []string // The last one ends with the error, and the others finish.
		reason  string
		state   store.State
		open    string
		tries   int
		redrive string
	}{
		"failed": {
			dedupe.Permanent(errPlain), nil, deadletter.Failed, store.StateFailed, "", 1, "may have ordered again",
		},
		"exhausted": {
			errPlain, nil, deadletter.Exhausted, store.StateRetryable, "", 3, "back to its queue to run it again",
		},
		"not committed": {
			dedupe.NotCommitted(errPlain),
			[]string{"charge"},
			deadletter.Exhausted,
			store.StateRetryable, "", 3, "to run it again",
		},
		"unknown": {
			errPlain,
			[]string{"reserve", "charge"},
			deadletter.Pending,
			store.StateUnknown, "charge", 1, "ask the provider",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = ledgertest.Marked()
				r.Config.Ledger.AttemptBound, r.Config.PendingBound = 3, time.Hour
				r.Handle = endsWith(c.end, c.steps...)
				began := time.Now().UTC()
				r.Queue.Send(message("k", `{"amount":1}`))
				r.Work(3 * time.Hour)
				d := r.WantDead("m-k", c.reason)
				if d.State != c.state || !d.FirstAttemptAt.Equal(began) || d.InDoubt != c.open ||
					d.Attempts != c.tries || letter.ParseIdentity(d.Identity).Hash != keyOf("k").Hash() {
					t.Errorf("dead letter %+v, want state %s, first attempt at %s, the step %q in doubt, %d attempts",
						d.Disposal, c.state, began, c.open, c.tries)
				}
				if !strings.Contains(d.Redrive, c.redrive) || !strings.Contains(d.Detail, errPlain.Error()) {
					t.Errorf("dead letter %+v, want %q and the cause", d.Disposal, c.redrive)
				}
			})
		})
	}
}

// What was refused without a look at a record has no history, but says what to do.
func TestDeadLetterOfAnInvalidMessageSaysWhatToDo(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", errors.New("not reached")
		}
		other := r.abandoned("k", store.Rerun, 1)
		other.Steps = []store.Step{{Name: "reserve", State: store.StepCompleted}, {Name: "charge"}}
		r.Store.Put(other)
		r.Queue.Send(queue.Message{ID: "keyless", Body: []byte(`{}`)}, message("k", `{"amount":2}`))
		r.Work(time.Minute)
		if d := r.WantDead("keyless", deadletter.MissingKey); d.State != store.StateAbsent ||
			!strings.Contains(d.Redrive, "correct the producer") {
			t.Errorf("dead letter %+v", d.Disposal)
		}
		// Of another request's record nothing is told but its state.
		d := r.WantDead("m-k", deadletter.KeyReuse)
		if d.State != store.StateInProgress || d.InDoubt != "" || d.Finished != "" ||
			!d.FirstAttemptAt.IsZero() || !strings.Contains(d.Redrive, "new key") {
			t.Errorf("dead letter %+v", d.Disposal)
		}
	})
}

// endsWith returns a handler whose last step returns end. Without steps, the handler itself returns end.
func endsWith(end error, steps ...string) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		for i, name := range steps {
			_, err := dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) {
				if i == len(steps)-1 {
					return "", end
				}
				return "id", nil
			})
			if err != nil {
				return "", err
			}
		}
		return "", end
	}
}

// wantHalfDone checks that advice and detail name the finished steps, and don't invite anybody to start anew.
func wantHalfDone(t *testing.T, d workertest.DeadLetter, finished, advice string) {
	t.Helper()
	if d.Finished != finished {
		t.Errorf("got the finished steps %q, want %q", d.Finished, finished)
	}
	for _, text := range []string{d.Redrive, d.Detail} {
		for _, part := range []string{"finished steps: " + finished, "never resend it", advice} {
			if !strings.Contains(text, part) {
				t.Errorf("got %q, want it to say %q", text, part)
			}
		}
		for _, part := range []string{"no effect", "not take effect", "run it again", "new key", "anew"} {
			if strings.Contains(text, part) {
				t.Errorf("got %q, want it without %q", text, part)
			}
		}
	}
}

func TestDeadLetterNamesTheFinishedSteps(t *testing.T) {
	t.Parallel()
	lookUp := reconcile.LookUp(time.Minute, reconcile.Step("pay", workertest.Finds(false, errBroken)))
	sameKey := dedupe.SameKey(24 * time.Hour)
	for name, c := range map[string]struct {
		recovery                dedupe.Recovery
		end                     error
		reason, inDoubt, advice string
	}{
		"exhausted":          {lookUp, dedupe.NotCommitted(errPlain), deadletter.Exhausted, "", "go on with the rest"},
		"exhausted in doubt": {sameKey, errPlain, deadletter.Exhausted, "pay/c", "go on with the rest"},
		"declined":           {lookUp, dedupe.Permanent(errPlain), deadletter.Permanent, "", "by hand"},
		"declined, same key": {sameKey, dedupe.Permanent(errPlain), deadletter.Permanent, "", "by hand"},
		"unknown":            {lookUp, errPlain, deadletter.Pending, "pay/c", "ask the provider"},
		"left to a person":   {dedupe.AtMostOnce(), errPlain, deadletter.Pending, "pay/c", "ask the provider"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Recovery, r.Config.PendingBound = c.recovery, time.Minute
				r.Handle = endsWith(c.end, "pay/a", "pay/b", "pay/c")
				r.Queue.Send(message("k", `{"amount":1}`))
				r.Work(time.Hour)
				d := r.WantDead("m-k", c.reason)
				wantHalfDone(t, d, "pay/a,pay/b", c.advice)
				if d.InDoubt != c.inDoubt || !strings.Contains(d.Detail, errPlain.Error()) {
					t.Errorf("got %+v, want the cause, and the step %q in doubt", d.Disposal, c.inDoubt)
				}
			})
		})
	}
}

// "Correct the producer" would make somebody send the payout again.
func TestDeadLetterOfALostPayloadNamesTheFinishedSteps(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = endsWith(dedupe.NotCommitted(errPlain), "reserve", "transfer")
		r.Queue.Send(message("k", "s3://b/1"))
		w := r.startFetching(func() error {
			if r.Ran("k") > 0 {
				return errors.New("NoSuchKey")
			}
			return nil
		})
		elapse(time.Hour)
		w.Stop()
		wantHalfDone(t, r.WantDead("m-k", deadletter.Exhausted), "reserve", "go on with the rest")
	})
}

func TestRedriveGoesOnAfterTheFinishedSteps(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		holds, bank := 0, dedupe.NotCommitted(errPlain)
		r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			_, err := dedupe.Step(ctx, op, "reserve", func(context.Context, string) (string, error) {
				holds++
				return "hold", nil
			})
			if err != nil {
				return "", err
			}
			return endsWith(bank, "transfer")(ctx, op, o)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Hour)
		r.WantDead("m-k", deadletter.Exhausted)
		bank = nil
		r.Queue.Redrive()
		r.Work(time.Hour)
		r.WantState("k", store.StateCompleted)
		if holds != 1 {
			t.Errorf("got %d holds, want 1", holds)
		}
	})
}

func TestMessageOfATerminatedOperationDoesNotRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		handle workertest.Handler
		runs   int // before the termination
		says   string
	}{
		"still queued": {endsWith(nil), 0, "settled in another way"},
		"failed":       {endsWith(dedupe.Permanent(errPlain)), 1, "settled in another way"},
		"given up":     {endsWith(dedupe.GiveUp(dedupe.NotCommitted(errPlain), nil)), 1, "settled in another way"},
		"half done":    {endsWith(dedupe.Permanent(errPlain), "reserve", "charge"), 1, "never resend it"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Handle = c.handle
				m := message("k", `{"amount":1}`)
				for range c.runs {
					r.Queue.Send(m)
					r.Work(time.Minute)
				}
				ledgertest.Terminate(t, r.Consumer().Ledger(), keyOf("k"))
				m.ID = "late"
				r.Queue.Send(m)
				r.Work(time.Minute)
				r.WantRuns("k", c.runs)
				d := r.WantDead("late", deadletter.Terminated)
				if d.State != store.StateTerminated || !strings.Contains(d.Redrive, c.says) ||
					!strings.HasPrefix(d.Detail, "paid by check") {
					t.Errorf("got %+v, want the state, the operator's reason and %q", d, c.says)
				}
			})
		})
	}
}

func TestLetterOfAMalformedMessageSaysThatItsKeyIsTerminated(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		ledgertest.Terminate(t, r.Consumer().Ledger(), keyOf("k"))
		r.Queue.Send(message("k", `no JSON`))
		r.Work(time.Minute)
		if d := r.WantDead("m-k", deadletter.MalformedBody); !strings.Contains(d.Detail, "its key is terminated") {
			t.Errorf("got the detail %q, want a warning against a new key", d.Detail)
		}
	})
}
