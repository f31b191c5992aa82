package consumer_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// answer makes the handler take a while and return err for keys with the prefix.
func (r *rig) answer(prefix string, takes time.Duration, err error) {
	others := r.handle
	r.handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		if !strings.HasPrefix(op.Key().ID, prefix) {
			return others(ctx, op, o)
		}
		elapse(takes)
		return "done", err
	}
}

// redeliver makes the next delivery of each waiting message its second.
func (r *rig) redeliver() {
	msgs, _, _ := r.queue.take(1000)
	for _, m := range msgs {
		_ = r.queue.nack(m, 0)
	}
}

func TestProbeOfATenantPrefersAMessageThatHasNotFailed(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.cfg.Tenant = consumer.TenantAttribute("Tenant")
		r.sendMany("bad", 10)
		defer r.start().stop()
		elapse(61 * time.Second)
		r.queue.send(ofTenant("bad", "good"))
		elapse(15 * time.Second)
		r.wantRuns("good", 1)
	})
}

func TestBusyGroupBehindALongRetryAfterStopsNobody(t *testing.T) {
	for _, successes := range []int{0, 1} { // A success ends the outage, but not the wait.
		inBubble(t, func(t *testing.T, r *rig) {
			r.queue.eager = true
			r.answer("bad", 0, dedupe.RetryAfter(dedupe.Unavailable(errPlain), 50*time.Minute))
			r.queue.send(grouped("g", "bad")...)
			w := r.start()
			defer w.stop()
			elapse(time.Second)
			r.sendMany("k", successes)
			elapse(time.Second)
			for i := range 300 {
				r.queue.send(grouped("g", fmt.Sprint("behind", i))...)
			}
			r.sendMany("good", 1)
			elapse(15 * time.Second)
			r.wantRuns("good0", 1)
			r.wantRuns("behind0", 0)
		})
	}
}

func TestFailingRetriesDoNotKeepTheBreakerOpen(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.cfg.Workers, r.cfg.Backoff = 1, time.Hour
		r.answer("retry", time.Second, errPlain)
		r.sendMany("retry", 100)
		r.redeliver()
		r.sendMany("bad", 10)
		defer r.start().stop()
		elapse(time.Minute)
		r.sendMany("bad-late", 1) // It ends the receive that began before the breaker opened.
		elapse(time.Second)
		r.sendMany("good", 1)
		elapse(46 * time.Second)
		r.wantRuns("good0", 1)
	})
}

func TestOneFailureAmongManyRetriesOpensNoBreaker(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.cfg.Workers, r.cfg.Backoff = 2, time.Hour
		r.answer("retry", time.Second, errPlain)
		r.answer("bad", 5500*time.Millisecond, dedupe.Unavailable(errPlain))
		r.sendMany("bad", 1)
		r.sendMany("retry", 300)
		r.redeliver()
		r.work(time.Minute)
		r.wantRuns("retry40", 1)
	})
}

func TestDeclinedProbesDoNotDelayTheRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.outage(61 * time.Second)
		r.answer("declined", 0, dedupe.Permanent(errPlain))
		r.sendMany("k", 10)
		defer r.start().stop()
		elapse(61 * time.Second)
		r.sendMany("declined", 5)
		o.wantRecovery(10, 20)
	})
}

func TestStoreFailuresDuringAnOutageCostNoDelivery(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.outage(time.Hour)
		r.queue.send(grouped("g", "a", "b")...)
		defer r.start().stop()
		for range 15 {
			elapse(2*time.Minute + time.Millisecond)
			r.store.fail(errBroken)
			elapse(time.Minute)
			r.store.fail(nil)
		}
		o.wantRecovery(2, 300)
		if n := r.queue.count("nack"); n != 0 {
			t.Errorf("got %d nacks, want none", n)
		}
	})
}

// SQS may accept an extension for a message that another worker has had in the meantime.
func TestMessageThatWasVisibleDuringItsRunDoesNotRunAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		began := time.Now()
		r.queue.faults.extend = func(*queue.Message) error {
			if time.Since(began) < 27*time.Second { // The worker trusts nine tenths of the visibility timeout.
				return errBroken
			}
			return nil
		}
		r.answer("k", 35*time.Second, dedupe.Unavailable(errPlain))
		r.sendMany("k", 1)
		r.work(45 * time.Second)
		r.wantRuns("k0", 1)
	})
}

func TestOutageDoesNotHideAStuckWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		stuck := make(chan struct{})
		r.cfg.Workers, r.cfg.Start = 1, hangBefore("m-stuck0", stuck)
		r.sendMany("bad", 1)
		r.sendMany("stuck", 1)
		w := r.start()
		defer w.stop()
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

func TestHandleStopsHidingAMessageThatItHasAbandoned(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		stuck := make(chan struct{})
		defer close(stuck)
		r.cfg.Start = hangBefore("m-k0", stuck)
		r.sendMany("k", 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantDispositions(t, r.handleAll(ctx, r.consumer()), "abandoned")
		if elapse(time.Minute); r.queue.entry("m-k0").visibleAt.After(time.Now()) {
			t.Error("the message is still hidden")
		}
	})
}

func TestRetriesThatSucceedAreNotHoarded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.answer("k", time.Second, nil)
		r.sendMany("k", 200)
		r.redeliver()
		w := r.start()
		defer w.stop()
		if elapse(2500 * time.Millisecond); w.Health().Held > 26 {
			t.Errorf("got %d held messages, want at most 26", w.Health().Held)
		}
	})
}

func TestRawHandlerMayWipeTheBodyOfAMessageThatRunsAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(5 * time.Second)
		wipe := func(ctx context.Context, op *dedupe.Operation, m *queue.Message) (dedupe.Result, error) {
			clear(m.Body)
			_, err := r.run(ctx, op, order{})
			return dedupe.Result{}, err
		}
		c, err := consumer.New(operation, r.queue, r.store, consumer.Raw(wipe), r.cfg)
		if err != nil {
			t.Fatal(err)
		}
		r.sendMany("k", 1)
		defer startWorker(t, c).stop()
		elapse(time.Minute)
		r.wantEmpty()
	})
}

func TestSuccessThatBeganBeforeTheOutageCostsOthersNoAttempt(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.outage(5 * time.Minute)
		r.answer("slow", 50*time.Second, nil)
		r.sendMany("slow", 1)
		defer r.start().stop()
		elapse(time.Second)
		r.sendMany("k", 5)
		o.wantRecovery(5, 50)
	})
}

func TestProbesRespectRetryAfter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.answer("k", 0, dedupe.RetryAfter(dedupe.Unavailable(errPlain), 10*time.Minute))
		r.sendMany("k", 1)
		r.work(15 * time.Minute)
		r.wantRuns("k0", 2)
	})
}

func TestDuplicatesDoNotUseUpTheProbes(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.sendMany("done", 5)
		r.work(time.Second)
		o := r.outage(61 * time.Second)
		r.sendMany("k", 10)
		defer r.start().stop()
		elapse(61 * time.Second)
		r.sendMany("done", 5)
		o.wantRecovery(10, 20)
	})
}

func TestProbeWithAnotherErrorCostsNoDelivery(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(time.Hour)
		r.answer("other", 0, errPlain)
		r.sendMany("k", 10)
		w := r.start()
		defer w.stop()
		elapse(time.Minute)
		r.sendMany("other", 1)
		if elapse(5 * time.Minute); r.ran("other0") == 0 || r.queue.count("nack") != 0 {
			t.Errorf("got %d runs and %d nacks, want it probed and kept", r.ran("other0"), r.queue.count("nack"))
		}
		w.Pause()
		if elapse(time.Second); w.Health().ProviderErr != nil {
			t.Error("the worker still reports an outage, although it holds nothing to probe with")
		}
	})
}

func TestOnePoisonedMessageNeverOpensTheBreaker(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.sendMany("bad", 1)
		defer r.start().stop()
		elapse(10*time.Minute + time.Second)
		r.sendMany("good", 1)
		elapse(time.Second)
		r.wantRuns("good0", 1)
	})
}

func TestBreakerGetsPastMorePoisonThanItCanSetAside(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.queue.visibility = time.Hour
		r.sendMany("bad", 260)
		r.sendMany("good", 1)
		r.work(5 * time.Hour)
		r.wantRuns("good0", 1)
	})
}
