package consumer_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/backlogcheck"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

const textGroupBehind = "an ordered group is more than two waits behind"

// failWhile makes each call fail with the error that fail returns, if any.
func (e *searchLagEnv) failWhile(fail func(call int64) error) {
	e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) {
		return "id", fail(e.calls.Add(1))
	})
}

func (e *searchLagEnv) useRetryTopic() {
	e.cfg.Source = withCapabilities{e.source, func(caps *queue.Capabilities) {
		caps.RetryTopicAfter = 30 * time.Second
	}}
}

func (e *searchLagEnv) reportNoBacklog() {
	e.cfg.Source = withCapabilities{e.source, func(caps *queue.Capabilities) {
		caps.Check = func(ctx context.Context) error {
			if q := backlogcheck.From(ctx); q != nil {
				q.NothingWaits = true
			}
			return nil
		}
	}}
}

func TestOldMessageWaitsInFull(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"", "g"} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			e.send(1, group)
			elapse(60 * time.Hour)
			e.runFor(time.Hour)
			e.want(1, 1, 0)
			e.runFor(5 * time.Minute)
			e.want(2, 0, 0)
		})
	}
}

// A release of format 1.2 subtracts QueuedFor from the wait, and may run the lookups during a rolling deploy.
func TestOrderedRecordDoesNotShortenAnOlderReconcilersWait(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.send(1, "g")
		elapse(2 * time.Hour)
		e.runFor(time.Minute)
		rec, err := e.records.Load(e.t.Context(), dedupe.Key{Operation: refundKey.Operation, ID: "g0"})
		basetest.Must(t, err)
		basetest.WantEqual(t, "ordered", rules.IsOrdered(&rec), true)
		basetest.WantEqual(t, "QueuedFor", rec.Recovery.QueuedFor, time.Millisecond)
	})
}

func TestGroupPagesOnceItIsMoreThanTwoWaitsBehind(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{5, 100} { // With five receives, a message sleeps through its wait.
		withSearchLag(t, limit, func(e *searchLagEnv) {
			for i := range 3 {
				time.AfterFunc(time.Duration(i)*time.Second, func() { e.sendOne("p"+strconv.Itoa(i), "g") })
			}
			e.runFor(125 * time.Minute)
			e.want(3, 2, 0)
			wantLines(t, &e.log, "alert=", 0)
			e.runFor(15 * time.Minute)
			e.want(5, 1, 0)
			if log := e.log.String(); !strings.Contains(log, textGroupBehind) ||
				!strings.Contains(log, "alert=ClaimonceOperationsFailing cause=long_burst") {
				t.Errorf("got no page with a receive limit of %d:\n%s", limit, log)
			}
			e.runFor(time.Hour)
			e.want(6, 0, 0)
		})
	}
}

func TestOldMessageDoesNotPageUnlessItsWaitBlocksAGroup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		group   string
		prepare func(*searchLagEnv)
	}{
		"unordered":                 {"", func(*searchLagEnv) {}},
		"with a retry topic":        {"g", (*searchLagEnv).useRetryTopic},
		"found by its first lookup": {"g", func(e *searchLagEnv) { e.shows.Store(true) }},
		"alone in its group":        {"g", (*searchLagEnv).reportNoBacklog},
	} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			c.prepare(e)
			e.send(1, c.group)
			elapse(3 * time.Hour)
			e.runFor(70 * time.Minute)
			basetest.WantEqual(t, name+": messages in the queue", e.source.UnsettledCount(), 0)
			wantLines(t, &e.log, "alert=", 0)
		})
	}
}

func TestOrderedPaymentThatAlwaysFailsIsDeadLetteredAfterSixHours(t *testing.T) {
	t.Parallel()
	for group, dead := range map[string]int{"": 0, "g": 1} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			e.failWhile(func(int64) error { return errPlain })
			e.send(1, group)
			e.runFor(6 * time.Hour)
			e.want(6, 1, 0)
			e.runFor(time.Hour)
			e.want(7, 1-dead, dead)
		})
	}
}

func TestRedrivenOrderedPaymentFinishesItsWait(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.failWhile(func(call int64) error { return map[bool]error{true: errPlain}[call <= 7] })
		e.send(1, "g")
		e.runFor(6*time.Hour + 45*time.Minute)
		e.want(7, 0, 1)
		e.source.Redrive()
		e.runFor(20 * time.Minute)
		e.want(7, 1, 0)
		e.runFor(time.Hour)
		e.want(8, 0, 0)
	})
}

func TestOrderedPaymentIsNotDeadLetteredForItsAttemptsOrItsAgeAlone(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.failWhile(func(call int64) error { return map[bool]error{true: errPlain}[call <= 5] })
		e.send(1, "g")
		e.runFor(8 * time.Hour)
		e.want(6, 0, 0)
	})
	withSearchLag(t, 100, func(e *searchLagEnv) { // Hours of refusals precede its only unknown outcome.
		noFunds := dedupe.RetryAfter(dedupe.NotCommitted(errPlain), 3*time.Hour)
		e.failWhile(func(call int64) error {
			return map[int64]error{1: noFunds, 2: noFunds, 3: noFunds, 4: errPlain}[call]
		})
		e.send(1, "g")
		e.runFor(12 * time.Hour)
		e.want(5, 0, 0)
	})
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.failWhile(func(call int64) error { return map[bool]error{true: errPlain}[call <= 2] })
		e.cfg.Recovery = e.cfg.Recovery.WithMaxSearchLag(7 * time.Hour)
		e.send(1, "g")
		e.runFor(15 * time.Hour)
		e.want(3, 0, 0)
	})
}
