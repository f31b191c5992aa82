package consumer_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// The lease, the clock skew and the maxLatency of withSearchLag.
const firstLookupDue = time.Minute + 5*time.Second + 2*time.Minute

func TestLostResponseIsSettledWithOneReceiveOnceItsLookupIsDue(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{0, 1, 2, 5, 100} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.shows.Store(true)
			id := e.send(1, "")
			e.runFor(firstLookupDue + 5*time.Second)
			e.want(1, 0, 0)
			basetest.WantEqual(t, "receives of "+strconv.Itoa(limit), len(e.source.EntryByID(id).ReceiveTimes), 1)
		})
	}
}

func TestAttemptThatStaysForItsLookupIsReportedAtOnce(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		events := make(chan consumer.Event, 10)
		e.cfg.Observe = func(_ context.Context, event consumer.Event) { events <- event }
		e.shows.Store(true)
		e.send(1, "")
		_, stop := e.start(e.cfg)
		defer stop()

		elapse(time.Second)
		basetest.WantEqual(t, "events before the lookup", len(events), 1)
		if got := <-events; !got.Ran || got.Disposition != queue.Nacked || !errors.Is(got.Err, errPlain) {
			t.Errorf("got %+v, want the failed attempt", got)
		}
		elapse(firstLookupDue + 5*time.Second)
		basetest.WantEqual(t, "events after the lookup", len(events), 1)
		if got := <-events; got.Ran || got.Disposition != queue.Acked || got.Err != nil || got.Duration > time.Second {
			t.Errorf("got %+v, want a quick ack without a run", got)
		}
	})
}

func TestMessageThatStaysForItsLookupCountsAsBlockingItsGroup(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.shows.Store(true)
		e.send(2, "seller")
		c, stop := e.start(e.cfg)
		defer stop()
		elapse(2 * time.Minute)
		basetest.WantEqual(t, "blocked groups", c.Health().BlockedGroups, 1)
		elapse(10 * time.Minute)
		basetest.WantEqual(t, "blocked groups at the end", c.Health().BlockedGroups, 0)
	})
}

func TestShutdownDeadLettersNoUntriedMessageBehindALostResponse(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 1, func(e *searchLagEnv) {
		e.send(5, "seller")
		e.runFor(time.Minute)
		e.want(5, 0, 5)
	})
}

func TestShutdownOnTheLastReceiveReportsTheUnknownOutcome(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 1, func(e *searchLagEnv) {
		e.send(1, "")
		e.runFor(time.Minute)
		e.want(1, 0, 1)
		basetest.WantEqual(t, "the reason", e.source.DeadLetters()[0].Reason, deadletter.OutcomeUnknown)
	})
}

func TestWorkerWhoseResendAlsoFailsLetsAnotherWorkerTry(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{3, 5, 100} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.cfg.Recovery = e.cfg.Recovery.WithMaxSearchLag(0)
			e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) {
				e.calls.Add(1)
				return "", errPlain
			})
			id := e.send(1, "")
			_, stop := e.start(e.cfg)
			defer stop()
			for e.calls.Load() < 3 {
				elapse(time.Second)
			}
			receives := len(e.source.EntryByID(id).ReceiveTimes)
			basetest.WantEqual(t, "receives of "+strconv.Itoa(limit)+" at the third call", receives, 2)
		})
	}
}

func TestOldMessageStaysForItsLookupOnItsLastReceiveButNeverExpires(t *testing.T) {
	t.Parallel()
	for age, wantDead := range map[time.Duration]int{60 * time.Minute: 0, 89 * time.Minute: 1} {
		withSearchLag(t, 1, func(e *searchLagEnv) {
			e.shows.Store(wantDead == 0)
			e.source.Send(agedMessage("k", age))
			_, stop := e.start(e.cfg)
			defer stop()
			elapse(10 * time.Minute)
			e.want(1, 0, wantDead)
		})
	}
}

func TestRunAfterALookupGetsAFreshDeliveryContext(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		type key struct{}
		e.cfg.DeliveryContext = func(ctx context.Context, _ *queue.Message) context.Context {
			basetest.WantEqual(t, "the earlier run's value", ctx.Value(key{}), nil)
			return context.WithValue(ctx, key{}, 1)
		}
		e.shows.Store(true)
		e.send(1, "")
		e.runFor(5 * time.Minute)
		e.want(1, 0, 0)
	})
}
