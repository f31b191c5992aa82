package consumer_test

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// A searchLagEnv has a worker whose first call for each payment fails, and a search that shows nothing until told to.
type searchLagEnv struct {
	*deployEnv

	source *workertest.Queue
	cfg    consumer.Config
	log    logBuffer
	shows  atomic.Bool
	calls  atomic.Int64
}

func withSearchLag(t *testing.T, maxReceives int, test func(*searchLagEnv)) {
	t.Helper()
	withDeployEnv(t, func(_ *testing.T, s *deployEnv) {
		e := &searchLagEnv{deployEnv: s, source: workertest.NewQueue(time.Minute)}
		e.source.Shared, e.source.MaxReceives = true, maxReceives
		bank := &laggingBank{payments: map[string]int{}}
		e.cfg = consumer.Config{
			Source: e.source, Logger: slog.New(slog.NewTextHandler(&e.log, nil)),
			Handler: consumer.Call(func(_ context.Context, key string, _ payment) (string, error) {
				bank.mu.Lock()
				defer bank.mu.Unlock()
				e.calls.Add(1)
				if bank.payments[key]++; bank.payments[key] == 1 {
					return "", errPlain
				}
				return "id", nil
			}),
			Recovery: reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
				return "id", e.shows.Load(), nil
			}),
		}
		test(e)
	})
}

// send sends n payments, and returns the last one's ID. If group is not empty, they are ordered.
func (e *searchLagEnv) send(n int, group string) (id string) {
	for i := range n {
		id = e.sendOne(group+strconv.Itoa(i), group)
	}
	return id
}

func (e *searchLagEnv) sendOne(key, group string) (id string) {
	m := workertest.NewMessage(key, `{}`)
	m.Group, m.EnqueuedAt = group, time.Now()
	e.source.Send(m)
	return m.ID
}

func (e *searchLagEnv) runFor(d time.Duration) {
	_, stop := e.start(e.cfg)
	elapse(d)
	stop()
}

func (e *searchLagEnv) want(calls int64, queued, dead int) {
	e.t.Helper()
	basetest.WantEqual(e.t, "calls", e.calls.Load(), calls)
	basetest.WantEqual(e.t, "messages in the queue", e.source.UnsettledCount(), queued)
	basetest.WantEqual(e.t, "dead letters", len(e.source.DeadLetters()), dead)
}

// withCapabilities changes what the source reports.
type withCapabilities struct {
	queue.Source

	edit func(*queue.Capabilities)
}

func (s withCapabilities) Describe() queue.Capabilities {
	caps := s.Source.Describe()
	s.edit(&caps)
	return caps
}

func TestWaitForTheSearchSurvivesRestartsOnFewReceives(t *testing.T) {
	t.Parallel()
	for limit, wantReceives := range map[int]int{2: 2, 3: 2, 5: 2, 10: 3, 100: 9} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			id := e.send(1, "")
			for range 12 {
				e.runFor(5 * time.Minute)
			}
			e.want(1, 1, 0)
			e.runFor(10 * time.Minute)
			e.want(2, 0, 0)
			receives := len(e.source.EntryByID(id).ReceiveTimes)
			basetest.WantEqual(t, "receives of "+strconv.Itoa(limit), receives, wantReceives)
			wantLines(t, &e.log, "alert=", 0)
		})
	}
}

func TestMessageFinishesSoonAfterItsPaymentShowsUp(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{5, 100} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.send(1, "")
			time.AfterFunc(6*time.Minute, func() { e.shows.Store(true) })
			e.runFor(9 * time.Minute)
			e.want(1, 0, 0)
		})
	}
}

func TestBatchSleepsThroughTheWaitUnlessItHasReceivesToSpare(t *testing.T) {
	t.Parallel()
	for limit, wantReceives := range map[int]int{3: 3, 5: 3, 100: 10} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.cfg.Operation, e.cfg.Store = refundKey.Operation, e.records
			c, err := consumer.New(e.cfg)
			basetest.Must(t, err)
			id := e.send(1, "")
			for range 70 {
				messages, _, _ := e.source.TakeVisible(1)
				_, err := c.HandleBatch(e.t.Context(), messages)
				basetest.Must(t, err)
				elapse(time.Minute)
			}
			e.want(2, 0, 0)
			basetest.WantEqual(t, "receives", len(e.source.EntryByID(id).ReceiveTimes), wantReceives)
		})
	}
}

func TestBurstPagesOnlyIfItBlocksOrderedMessages(t *testing.T) {
	t.Parallel()
	for _, ordered := range []bool{false, true} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			if ordered {
				for group := range 5 {
					e.send(2, "g"+strconv.Itoa(group))
				}
			} else {
				e.send(10, "")
			}
			e.runFor(8 * time.Minute)
			wantLines(t, &e.log, "cause=long_burst", map[bool]int{true: 1}[ordered])
		})
	}
}

func TestUnknownTimeoutCutsTheWaitShortOnlyIfItIsShorter(t *testing.T) {
	t.Parallel()
	for timeout, dead := range map[time.Duration]int{10 * time.Minute: 1, time.Hour: 0} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			e.cfg.UnknownTimeout = timeout
			e.send(5, "") // A burst adds a few minutes to the wait.
			e.runFor(80 * time.Minute)
			basetest.WantEqual(t, "dead letters", len(e.source.DeadLetters()), 5*dead)
			wantLines(t, &e.log, "raise UnknownTimeout", dead)
		})
	}
}

func TestStartupLogsTheLagAndWarnsOfAShortRetention(t *testing.T) {
	t.Parallel()
	for retention, warnings := range map[time.Duration]int{0: 0, 2 * time.Hour: 1, 3 * time.Hour: 0} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			e.cfg.Source = withCapabilities{e.source, func(caps *queue.Capabilities) { caps.Retention = retention }}
			e.runFor(time.Second)
			wantLines(t, &e.log, "max_search_lag=1h0m0s", 1)
			wantLines(t, &e.log, "raise MessageRetentionPeriod", warnings)
		})
	}
}

func TestPaymentThatAlwaysFailsCountsTowardTheAlertAtItsFirstRetry(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) { return "", errPlain })
		e.send(3, "")
		e.runFor(90 * time.Minute)
		wantLines(t, &e.log, "several operations keep failing", 1)
	})
}

func TestLostResponseOfAResendIsSettledAtOnceOnFewReceives(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{3, 4, 5} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) {
				e.shows.Store(e.calls.Add(1) == 2) // The first request is lost, and then the second one's response.
				return "", errPlain
			})
			e.send(1, "")
			e.runFor(72 * time.Minute)
			e.want(2, 0, 0)
		})
	}
}

func TestFailedLookupDoesNotPutAMessageToSleep(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 4, func(e *searchLagEnv) {
		e.cfg.Recovery = reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
			if !e.shows.Swap(true) {
				return "", false, errPlain
			}
			return "id", true, nil
		})
		e.send(1, "")
		e.runFor(6 * time.Minute)
		e.want(1, 0, 0)
	})
}

func TestLastReceiveWaitsForItsFirstLookup(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 1, func(e *searchLagEnv) {
		e.shows.Store(true)
		e.send(1, "")
		e.runFor(6 * time.Minute)
		e.want(1, 0, 0)
	})
}

func TestOnePaymentThatKeepsEndingUnknownPagesWithinThreeHours(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit      int
		group      string
		afterBurst bool
		quietFor   time.Duration
	}{
		"unordered":     {100, "", false, 140 * time.Minute},
		"few receives":  {3, "", false, 140 * time.Minute},
		"after a burst": {100, "", true, 140 * time.Minute},
		"ordered":       {100, "g", false, 140 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withSearchLag(t, c.limit, func(e *searchLagEnv) {
				e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) {
					return "", errPlain
				})
				e.cfg.Recovery = reconcile.Lookup(2*time.Minute,
					func(_ context.Context, q reconcile.Query) (string, bool, error) {
						return "id", q.OperationKey.ID != "stuck", nil
					})
				e.sendOne("stuck", c.group)
				if c.afterBurst {
					e.send(5, "")
				}
				_, stop := e.start(e.cfg)
				defer stop()
				elapse(c.quietFor)
				wantLines(t, &e.log, "alert=ClaimonceNeedsAttention", 0)
				elapse(25 * time.Minute)
				if got := strings.Count(e.log.String(), "alert=ClaimonceNeedsAttention"); got < 5 {
					t.Errorf("got %d alert lines, want the five that page", got)
				}
			})
		})
	}
}

func TestAttemptsThatPaidNothingDoNotMakeAWaitPage(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		refused := dedupe.NotCommitted(errPlain)
		e.failWhile(func(call int64) error { return map[int64]error{1: refused, 2: refused, 3: errPlain}[call] })
		e.send(1, "g")
		e.runFor(70 * time.Minute)
		e.want(4, 0, 0)
		wantLines(t, &e.log, "alert=", 0)
	})
}
