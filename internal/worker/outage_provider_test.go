package worker_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// answer makes the handler take a while and return err for keys with the prefix.
func (r *rig) answer(prefix string, takes time.Duration, err error) {
	others := r.Handle
	r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		if !strings.HasPrefix(op.Key().ID, prefix) {
			return others(ctx, op, o)
		}
		elapse(takes)
		return "done", err
	}
}

// redeliver makes the next delivery of each waiting message its second.
func (r *rig) redeliver() {
	msgs, _, _ := r.Queue.Take(1000)
	for _, m := range msgs {
		_ = r.Queue.Nack(m, 0)
	}
}

func TestProbeOfATenantPrefersAMessageThatHasNotFailed(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.SendMany("bad", 10)
		defer r.Start().Stop()
		elapse(61 * time.Second)
		r.Queue.Send(workertest.OfTenant("bad", "good"))
		elapse(15 * time.Second)
		r.WantRuns("good", 1)
	})
}

func TestBusyGroupBehindALongRetryAfterStopsNobody(t *testing.T) {
	for _, successes := range []int{0, 1} { // A success ends the outage, but not the wait.
		inBubble(t, func(t *testing.T, r *rig) {
			r.Queue.Eager = true
			r.answer("bad", 0, dedupe.RetryAfter(dedupe.Unavailable(errPlain), 50*time.Minute))
			r.Queue.Send(grouped("g", "bad")...)
			w := r.Start()
			defer w.Stop()
			elapse(time.Second)
			r.SendMany("k", successes)
			elapse(time.Second)
			for i := range 300 {
				r.Queue.Send(grouped("g", fmt.Sprint("behind", i))...)
			}
			r.SendMany("good", 1)
			elapse(15 * time.Second)
			r.WantRuns("good0", 1)
			r.WantRuns("behind0", 0)
		})
	}
}

func TestFailingRetriesDoNotProlongAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.Config.Workers, r.Config.Backoff = 1, time.Hour
		r.answer("retry", time.Second, errPlain)
		r.SendMany("retry", 100)
		r.redeliver()
		r.SendMany("bad", 10)
		defer r.Start().Stop()
		elapse(time.Minute)
		r.SendMany("bad-late", 1) // It ends the receive that began before the refusals.
		elapse(time.Second)
		r.SendMany("good", 1)
		elapse(46 * time.Second)
		r.WantRuns("good0", 1)
	})
}

func TestOneFailureAmongManyRetriesStopsNobody(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers, r.Config.Backoff = 2, time.Hour
		r.answer("retry", time.Second, errPlain)
		r.answer("bad", 5500*time.Millisecond, dedupe.Unavailable(errPlain))
		r.SendMany("bad", 1)
		r.SendMany("retry", 300)
		r.redeliver()
		r.Work(time.Minute)
		if n := len(of(r.Order(), "retry")); n <= 40 {
			t.Errorf("got %d retries in a minute, want over 40", n)
		}
		if !r.Queue.Shared { // Hold times change the order.
			r.WantRuns("retry40", 1)
		}
	})
}

func TestDeclinedProbesDoNotDelayTheRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(61 * time.Second)
		r.answer("declined", 0, dedupe.Permanent(errPlain))
		r.SendMany("k", 10)
		defer r.Start().Stop()
		elapse(61 * time.Second)
		r.SendMany("declined", 5)
		o.WantRecovery(10, 100)
	})
}

func TestStoreFailuresDuringAnOutageCostNoExtraDelivery(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(time.Hour)
		r.Queue.Send(grouped("g", "a", "b")...)
		defer r.Start().Stop()
		for range 15 {
			elapse(2*time.Minute + time.Millisecond)
			r.Store.Fail(errBroken)
			elapse(time.Minute)
			r.Store.Fail(nil)
		}
		o.WantRecovery(2, r.ifShared(400, 300)) // Each delivery begins with quick tries.
		r.wantNacksOnlyAfterHoldTimes()
	})
}

// SQS may accept an extension for a message that another worker has had in the meantime.
func TestMessageThatWasVisibleDuringItsRunDoesNotRunAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		began := time.Now()
		r.Queue.Faults.Extend = func(*queue.Message) error {
			if time.Since(began) < 27*time.Second { // The worker trusts nine tenths of the visibility timeout.
				return errBroken
			}
			return nil
		}
		r.answer("k", 35*time.Second, dedupe.Unavailable(errPlain))
		r.SendMany("k", 1)
		r.Work(45 * time.Second)
		r.WantRuns("k0", 1)
	})
}

func TestOutageDoesNotHideAStuckWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		stuck := make(chan struct{})
		r.Config.Workers, r.Config.Start = 1, hangBefore("m-stuck0", stuck)
		r.SendMany("bad", 1)
		r.SendMany("stuck", 1)
		w := r.Start()
		defer w.Stop()
		defer close(stuck)
		if elapse(10 * time.Minute); w.Health().Live() {
			t.Error("the worker counts as live, although it cannot even probe")
		}
	})
}

func hangBefore(id string, until <-chan struct{}) func(context.Context, *queue.Message) context.Context {
	return func(ctx context.Context, m *queue.Message) context.Context {
		if m.ID == id {
			<-until
		}
		return ctx
	}
}

func TestRetriesThatSucceedAreNotHoarded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.answer("k", time.Second, nil)
		r.SendMany("k", 200)
		r.redeliver()
		w := r.Start()
		defer w.Stop()
		if elapse(2500 * time.Millisecond); w.Health().Held > 26 {
			t.Errorf("got %d held messages, want at most 26", w.Health().Held)
		}
	})
}

func TestRawHandlerMayWipeTheBodyOfAMessageThatRunsAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(5 * time.Second)
		wipe := func(ctx context.Context, op *dedupe.Operation, m *queue.Message) (dedupe.Result, error) {
			clear(m.Body)
			_, err := r.Run(ctx, op, order{})
			return dedupe.Result{}, err
		}
		c, err := workertest.New(workertest.Operation, r.Queue, r.Store, consumer.Raw(wipe), r.Config)
		if err != nil {
			t.Fatal(err)
		}
		r.SendMany("k", 1)
		defer workertest.StartWorker(t, c).Stop()
		elapse(time.Minute)
		r.WantEmpty()
	})
}

func TestSuccessThatBeganBeforeTheOutageCostsOthersNoAttempt(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(5 * time.Minute)
		r.answer("slow", 50*time.Second, nil)
		r.SendMany("slow", 1)
		defer r.Start().Stop()
		elapse(time.Second)
		r.SendMany("k", 5)
		o.WantRecovery(5, 130)
	})
}

func TestProbesRespectRetryAfter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.answer("k", 0, dedupe.RetryAfter(dedupe.Unavailable(errPlain), 10*time.Minute))
		r.SendMany("k", 1)
		r.Work(15 * time.Minute)
		r.WantRuns("k0", 2)
	})
}

func TestDuplicatesDoNotUseUpTheProbes(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.SendMany("done", 5)
		r.Work(time.Second)
		o := r.Outage(61 * time.Second)
		r.SendMany("k", 10)
		defer r.Start().Stop()
		elapse(61 * time.Second)
		r.SendMany("done", 5)
		o.WantRecovery(10, 100)
	})
}

func TestEachRefusalMakesThreeOtherErrorsFree(t *testing.T) {
	for _, others := range []int{3, 4} {
		onExclusiveQueue(t, func(t *testing.T, r *rig) {
			const refusals = 3
			attempt := 0
			r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				attempt = op.Attempt()
				switch before := r.Ran("k0") - 1; {
				case before == refusals*(1+others):
					return "done", nil
				case before%(1+others) == 0:
					return "", errRefused
				}
				return "", errPlain
			}
			r.SendMany("k", 1)
			r.Work(10 * time.Minute)
			r.WantEmpty()
			if nacks, counted := r.Queue.Count("nack"), refusals*(others-3); nacks != counted || attempt != 1+counted {
				t.Errorf("got %d nacks and attempt %d, want %d errors to count", nacks, attempt, counted)
			}
		})
	}
}

func TestFreeErrorsAddUpToThirty(t *testing.T) {
	for refusals, free := range map[int]int{2: 6, 12: 30} {
		onExclusiveQueue(t, func(_ *testing.T, r *rig) {
			r.Config.Ledger.AttemptBound = 1
			r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
				if r.Ran("k0") <= refusals {
					return "", errRefused
				}
				return "", errPlain
			}
			r.SendMany("k", 1)
			r.Work(20 * time.Minute)
			r.WantRuns("k0", refusals+free+1)
		})
	}
}

func TestOneRefusalDoesNotLiftTheAttemptBound(t *testing.T) {
	inBubble(t, func(_ *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 3
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.Ran("k0") == 1 {
				return "", errRefused
			}
			return "", errPlain
		}
		r.SendMany("k", 1)
		r.Work(10 * time.Minute)
		r.WantRuns("k0", 1+3+3) // the refusal, the free errors and the attempts
		r.WantDead("m-k0", deadletter.Exhausted)
	})
}

func TestPausedWorkerReportsNoOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(time.Hour)
		r.SendMany("k", 10)
		w := r.Start()
		defer w.Stop()
		elapse(time.Minute)
		w.Pause()
		elapse(time.Duration(r.ifShared(66, 1)) * time.Second) // An outage outlasts a hold time by a minute.
		if w.Health().ProviderErr != nil {
			t.Error("the worker still reports an outage, although it holds nothing to probe with")
		}
	})
}

func TestOnePoisonedMessageDelaysNobody(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.SendMany("bad", 1)
		defer r.Start().Stop()
		elapse(10*time.Minute + time.Second)
		r.SendMany("good", 1)
		elapse(time.Second)
		r.WantRuns("good0", 1)
	})
}

func TestHandleStopsHidingAMessageThatItHasAbandoned(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		stuck := make(chan struct{})
		defer close(stuck)
		r.Config.Start = hangBefore("m-k0", stuck)
		r.Queue.Send(message("k0", `{"amount":1}`))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		msgs, _, _ := r.Queue.Take(1)
		batch, err := r.Consumer().Handle(ctx, msgs)
		events := batch.Events
		if err != nil || len(events) != 1 || events[0].Disposition != queue.Abandoned {
			t.Fatalf("got %+v and %v, want one abandoned message", events, err)
		}
		if elapse(time.Minute); r.Queue.Entry("m-k0").VisibleAt.After(time.Now()) {
			t.Error("the message is still hidden")
		}
	})
}

func TestOutageWithABacklogCostsFewCalls(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, tenant := range map[string]consumer.Tenant{"no tenants": {}, "two": consumer.TenantAttribute("Tenant")} {
		t.Run(name, func(t *testing.T) {
			inCostlyBubble(t, func(t *testing.T, r *rig) {
				r.Config.Tenant, r.Queue.Visibility = tenant, 10*time.Minute
				o := r.Outage(time.Hour)
				r.SendMany("a", 5)
				r.SendMany("b", 595)
				defer r.Start().Stop()
				elapse(time.Hour + 20*time.Minute)
				if paid, refused := o.Counts(); paid != 600 || refused > 4000 { // Five a second would be 18,000.
					t.Errorf("%d paid after %d refused calls", paid, refused)
				}
			})
		})
	}
}

func TestPoisonedMessageStopsNobodyAndEndsAsADeadLetterAfterADay(t *testing.T) {
	basetest.SkipIfShort(t)
	inCostlyBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.Config.Ledger.AttemptBound, r.Config.Workers, r.Queue.Visibility = 3, 1, time.Hour
		r.SendMany("bad", 1)
		defer r.Start().Stop()
		for i := range 20 {
			elapse(time.Minute + 100*time.Millisecond)
			r.Queue.Send(message(fmt.Sprint("k", i), `{}`))
			elapse(time.Millisecond)
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		elapse(23 * time.Hour)
		r.wantNacksOnlyAfterHoldTimes()
		elapse(time.Hour)
		r.WantDead("m-bad0", deadletter.Exhausted)
	})
}

func TestFailingTenantStopsNoOtherTenant(t *testing.T) {
	basetest.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(0)
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.SendMany("bad", 600)
		defer r.Start().Stop()
		elapse(time.Minute)
		if _, refused := o.Counts(); refused > 2*48+10*60 { // a burst for each line, and ten a second
			t.Errorf("got %d calls for the failing tenant, want at most ten a second", refused)
		}
		r.SendMany("good", 20)
		elapse(time.Second)
		if paid, _ := o.Counts(); paid != 20 {
			t.Errorf("got %d payments of the other tenant after a second, want 20", paid)
		}
	})
}

// Without tenants, many poisoned messages in a row look like an outage. The probes must still get past them.
func TestWorkerGetsPastPoisonedMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.SendMany("bad", 40)
		r.SendMany("good", 1)
		r.Work(10 * time.Minute)
		r.WantRuns("good0", 1)
	})
}

func TestOneReasonEndingDoesNotEndAnother(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(2 * time.Minute)
		r.SendMany("k", 30)
		w := r.Start()
		defer w.Stop()
		elapse(time.Minute)
		r.Store.Fail(errBroken)
		elapse(30 * time.Second)
		w.Pause()
		r.Store.Fail(nil)
		elapse(5 * time.Minute)
		if paid, _ := o.Counts(); paid != 0 || w.Health().Held != 0 {
			t.Errorf("got %d payments in a pause, and %+v", paid, w.Health())
		}
		w.Resume()
		elapse(time.Second)
		r.WantEmpty()
	})
}
