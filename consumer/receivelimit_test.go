package consumer_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// withReceiveLimit runs f on a queue such as SQS, with that maxReceiveCount and a visibility timeout of 30 s.
func withReceiveLimit(t *testing.T, limit int, f func(t *testing.T, h *harness)) {
	t.Helper()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Shared, h.Queue.MaxReceives, h.Queue.Visibility = true, limit, 30*time.Second
		h.Config.Dedupe.MaxAttempts = 0
		f(t, h)
	})
}

// wantListedDeadLetter checks that the message of the key k is a dead letter that names its record, and that the
// record needs attention.
func (h *harness) wantListedDeadLetter(reason string) {
	h.T.Helper()
	if got := dlqmeta.ParseIdentity(h.WantDeadLetter("m-k", reason).Identity); got.ID != "k" {
		h.T.Errorf("got the identity %+v, want the key k", got)
	}
	if rec := h.Store.PeekRecord(keyOf("k")); rec.Attention.Reasons == 0 {
		h.T.Errorf("got the record %+v, want it to need attention", rec)
	}
}

func TestFailingMessageUsesEachDeliveryAndIsDeadLetteredByTheWorker(t *testing.T) {
	t.Parallel()
	for limit, waits := range map[int][]time.Duration{
		1: nil,
		3: {30 * time.Second, 2 * time.Minute},
		6: {time.Second / 2, 30 * time.Second, 2 * time.Minute, 8 * time.Minute, 32 * time.Minute},
	} {
		withReceiveLimit(t, limit, func(t *testing.T, h *harness) {
			var log page
			h.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
			h.Handle = workertest.HandlerFailingWith(errPlain)
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(time.Hour)
			h.WantRuns("k", limit)
			h.wantListedDeadLetter(deadletter.Exhausted)
			for i, want := range waits {
				if got := h.EventsFor("m-k")[i].Delay; got < want || got > 2*want {
					t.Errorf("limit %d, wait %d: got %v, want about %v", limit, i+1, got, want)
				}
			}
			if got := strings.Count(log.String(), "next=retry"); got != limit-1 {
				t.Errorf("limit %d: the log announces %d retries, want %d", limit, got, limit-1)
			}
		})
	}
}

func TestWaitsAreNotStretchedIfMaxAttemptsEndsFirst(t *testing.T) {
	t.Parallel()
	for attempts, runsIn20s := range map[int]int{4: 4, 5: 1} {
		withReceiveLimit(t, 5, func(_ *testing.T, h *harness) {
			h.Handle, h.Config.MaxAttempts = workertest.HandlerFailingWith(errPlain), attempts
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(20 * time.Second)
			h.WantRuns("k", runsIn20s)
		})
	}
}

func TestHandlerCanGiveUpOnTheLastDelivery(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 3, func(_ *testing.T, h *harness) {
		h.SetJobHandler(func(ctx context.Context, _ order) error { return h.orGiveUp(ctx, errLocked) })
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(3 * time.Minute)
		h.WantRuns("k", 3)
		h.wantNotices(1)
		h.WantDeadLetter("m-k", deadletter.GivenUp)
	})
}

// A worker holds the message through the outage. A batch cannot, so its attempt is the last.
func TestUnavailableOnTheLastDelivery(t *testing.T) {
	t.Parallel()
	downFor := func(h *harness, d time.Duration) {
		end := time.Now().Add(d)
		h.SetJobHandler(func(ctx context.Context, _ order) error {
			if time.Now().After(end) {
				return nil
			}
			return h.orGiveUp(ctx, dedupe.Unavailable(errPlain))
		})
		h.Queue.Send(message("k", `{}`))
	}
	withReceiveLimit(t, 1, func(_ *testing.T, h *harness) {
		downFor(h, 10*time.Minute)
		h.RunWorkerFor(15 * time.Minute)
		h.wantNotices(0)
		h.WantState("k", store.StateCompleted)
	})
	withReceiveLimit(t, 1, func(t *testing.T, h *harness) {
		downFor(h, 10*time.Minute)
		h.handleAll(t.Context(), h.NewConsumer())
		h.wantNotices(1)
		h.WantDeadLetter("m-k", deadletter.GivenUp)
	})
}

func TestUnknownOutcomeWaitsUntilTheLastDelivery(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 3, func(t *testing.T, h *harness) {
		h.Handle, h.Config.Recovery = workertest.HandlerFailingWith(errPlain), dedupe.AtMostOnce()
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Hour)
		h.wantListedDeadLetter(deadletter.OutcomePending)
		if got := len(h.EventsFor("m-k")); got != 3 {
			t.Errorf("got %d deliveries, want 3", got)
		}
	})
}

func TestStopOnTheLastDeliveryDeadLettersWithAReason(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 1, func(_ *testing.T, h *harness) {
		h.SetJobHandler(func(ctx context.Context, _ order) error { return h.orGiveUp(ctx, wait(ctx, time.Hour)) })
		h.Queue.Send(workertest.MessagesInGroup("g", "k", "follower")...)
		h.RunWorkerFor(time.Minute)
		h.wantNotices(0)
		h.wantListedDeadLetter(deadletter.Exhausted)
		h.WantRuns("follower", 0)
		h.WantDeadLetter("m-follower", deadletter.Exhausted)
	})
}

func TestDuplicateOfALongJobKeepsItsLastDeliveries(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 3, func(t *testing.T, h *harness) {
		h.Handle = workertest.SlowHandler(20 * time.Minute)
		h.Queue.Send(message("k", `{}`))
		first := h.NewConsumer()
		go h.handleAll(t.Context(), first)
		elapse(time.Second)
		duplicate := message("k", `{}`)
		duplicate.ID = "duplicate"
		h.Queue.Send(duplicate)
		h.RunWorkerFor(30 * time.Minute)
		h.WantRuns("k", 1)
		if got := h.EventsFor("duplicate"); len(got) != 1 || got[0].Disposition != queue.Acked {
			t.Errorf("got %+v, want one delivery, which is acked", got)
		}
	})
}

// sourceWithRaisedLimit learns of a higher limit only in a check after its first.
type sourceWithRaisedLimit struct {
	queue.Source

	checks *int // Only one goroutine at a time checks, because the test has one message.
}

func (s sourceWithRaisedLimit) Describe() queue.Capabilities {
	caps := s.Source.Describe()
	caps.Check = func(context.Context) error {
		*s.checks++
		return nil
	}
	if *s.checks > 1 {
		caps.MaxReceives = 3
	}
	return caps
}

func TestRaisedLimitCountsBeforeTheLastDelivery(t *testing.T) {
	t.Parallel()
	withReceiveLimit(t, 2, func(t *testing.T, h *harness) {
		var last []bool
		h.Source = sourceWithRaisedLimit{h.Queue, new(int)}
		h.SetJobHandler(func(ctx context.Context, _ order) error {
			last = append(last, consumer.IsLastAttempt(ctx, errPlain))
			return errPlain
		})
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Hour)
		if want := []bool{false, false, true}; !slices.Equal(last, want) {
			t.Errorf("got the last attempts %v, want %v", last, want)
		}
	})
}
