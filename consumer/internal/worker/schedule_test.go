package worker_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// nackLog is a source that records every nack.
type nackLog struct {
	queue.Source

	mu    sync.Mutex
	nacks []queue.Settlement
}

func (h *harness) logNacks(source queue.Source) *nackLog {
	l := &nackLog{Source: source}
	h.Source = l
	return l
}

func (l *nackLog) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition == queue.Nacked {
		l.mu.Lock()
		l.nacks = append(l.nacks, settlement)
		l.mu.Unlock()
	}
	return l.Source.Settle(ctx, m, settlement)
}

func (l *nackLog) all(t *testing.T) []queue.Settlement {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.nacks) == 0 {
		t.Fatal("nothing was nacked")
	}
	return l.nacks
}

func TestShutdownNacksWithRemainingRetryAfterDelay(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		log := h.logNacks(h.Queue)
		h.respondWith("k", 0, dedupe.RetryAfter(errUnavailable, 10*time.Minute))
		h.SendMany("k", 1)
		h.RunWorkerFor(time.Minute)
		if got := log.all(t)[0]; got.Delay != 9*time.Minute || !got.KeepOrder {
			t.Errorf("got %+v, want a delay of nine minutes and KeepOrder set", got)
		}
	})
}

func TestShutdownDelaysInterruptedMessageNearReceiveLimit(t *testing.T) {
	for limit, wantsDelay := range map[int]bool{5: true, 100: false} {
		onSharedQueue(t, func(t *testing.T, h *harness) {
			log := h.logNacks(sharedQueue{h.Queue, limit})
			h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				return "", wait(ctx, time.Hour)
			}
			h.SendMany("k", 1)
			h.redeliver()
			h.RunWorkerFor(time.Second)
			if got := log.all(t)[0].Delay; (got > 0) != wantsDelay {
				t.Errorf("receive 2 of %d: unexpected nack delay %v", limit, got)
			}
		})
	}
}

// An exclusive source with no receive limit keeps nacked messages in memory. Redelivery is free, so there is no reason
// for a long delay.
func TestOverflowOnExclusiveQueueIsNackedInOrderWithShortDelay(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		log := h.logNacks(h.Queue)
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		h.StartProviderOutage(0)
		h.sendLarge("bad", 100)
		defer h.StartWorker().Stop()
		elapse(2 * time.Minute)
		for _, nack := range log.all(t) {
			if !nack.KeepOrder || nack.Delay > 17*time.Second {
				t.Fatalf("got %+v, want a delay of about 15s and KeepOrder set", nack)
			}
		}
	})
}

func TestProviderErrIsSetWhileAnyTenantIsUnavailable(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		h.StartProviderOutage(2 * time.Minute)
		back := time.Now().Add(10 * time.Minute)
		others := h.Handle
		h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
			if op.Key().Tenant == "late" && time.Now().Before(back) {
				return "", errUnavailable
			}
			return others(ctx, op, o)
		}
		h.SendMany("early", 1)
		h.SendMany("late", 1)
		w := h.StartWorker()
		defer w.Stop()
		for _, c := range []struct {
			after       time.Duration
			unavailable bool
		}{{5 * time.Second, false}, {time.Minute, true}, {5 * time.Minute, true}, {5 * time.Minute, false}} {
			elapse(c.after)
			if err := w.Health().ProviderErr; (err != nil) != c.unavailable {
				t.Errorf("%v before the last tenant recovers: unexpected ProviderErr %v", time.Until(back), err)
			}
		}
	})
}

// A client keeps resending the same request while the provider is unavailable. The duplicates share a lane, so they
// cannot be evicted individually when the parked pool overflows.
func TestDuplicatesOfUnavailableKeyDoNotBlockWorker(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Source = sharedQueue{h.Queue, 100}
		h.StartProviderOutage(0)
		h.sendLarge("bad", 60)
		for _, e := range h.Queue.Entries {
			e.Message.Attributes[0].Value = []byte("bad")
		}
		h.SendMany("good", 1)
		h.RunWorkerFor(5 * time.Minute)
		h.WantRuns("good0", 1)
	})
}

func TestShutdownAfterLongOutageNacksGroupWithShortDelay(t *testing.T) {
	for _, headRuns := range []bool{false, true} {
		onSharedQueue(t, func(t *testing.T, h *harness) {
			log := h.logNacks(sharedQueue{h.Queue, 100})
			h.Queue.Visibility = time.Hour
			back := time.Now().Add(2 * time.Hour)
			h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
				switch {
				case op.Key().ID == "first":
					return "done", nil
				case time.Now().Before(back):
					return "", errUnavailable
				}
				return "", wait(ctx, time.Hour)
			}
			// "last" takes the place of "first" among the messages in flight, so it is checked before its head.
			h.Queue.Send(grouped("g", "first", "head", "last")...)
			lasts := 2*time.Hour - time.Second
			if headRuns {
				lasts += 16 * time.Second
			}
			h.RunWorkerFor(lasts)
			for _, nack := range log.all(t) {
				if nack.Delay > time.Minute {
					t.Errorf("headRuns=%t: a message is hidden for %v, want at most a minute", headRuns, nack.Delay)
				}
			}
		})
	}
}
