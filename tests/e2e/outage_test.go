package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

func TestOutageKeepsFIFOGroupsInOrder(t *testing.T) {
	basetest.SkipIfShort(t)
	withAWS(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(time.Hour)
		h.aws.useFIFO("300", 1) // A single nack would dead-letter the message.
		for g := range strings.SplitSeq("abcdefghijkl", "") {
			h.aws.sendToGroup(g, g+"1", g+"2", g+"3")
		}
		defer h.StartWorker().Stop()
		o.WantRecovery(36, 600)
		h.aws.wantEmpty()
		slices.SortStableFunc(o.Paid, func(a, b string) int { return cmp.Compare(a[0], b[0]) })
		if !slices.IsSorted(o.Paid) {
			t.Errorf("got %v, want each group in order", o.Paid)
		}
	})
}

func TestOutageOnKafkaSurvivesARebalance(t *testing.T) {
	basetest.SkipIfShort(t)
	onTopic(t, func(t *testing.T, h *harness, k *topic) {
		o := h.StartProviderOutage(20 * time.Minute)
		k.fill("k", 50)
		defer k.start(h).Stop()
		elapse(15 * time.Minute)
		defer k.start(h).Stop()
		o.WantRecovery(100, 1400)
		k.wantCommitted(50)
	})
}

// A worker that is shutting down still has a poll in flight, and requeues any message that the poll returns. The
// message must not use up its receives by passing from one such worker to the next.
func TestMessageDoesNotBounceBetweenStoppingWorkers(t *testing.T) {
	withAWS(t, func(_ *testing.T, h *harness) {
		h.aws.setMaxReceives(5)
		for range 8 {
			w := h.StartWorker()
			defer w.Stop()
			elapse(time.Millisecond)
			w.Cancel()
		}
		elapse(time.Second)
		h.aws.sendKeyed("k", `{}`)
		elapse(time.Second)
		h.RunWorkerFor(30 * time.Second)
		h.aws.wantEmpty()
	})
}

// At shutdown, each worker requeues its parked messages. The next worker receives them and then shuts down too.
func TestRollingRestartDuringOutageDoesNotDeadLetter(t *testing.T) {
	basetest.SkipIfShort(t)
	for maxReceives, restarts := range map[int]int{2: 1, 5: 8} {
		withAWS(t, func(_ *testing.T, h *harness) {
			h.aws.setMaxReceives(maxReceives)
			h.StartProviderOutage(10 * time.Minute)
			h.aws.sendMany("k", 3)
			for range restarts {
				h.RunWorkerFor(10 * time.Second)
			}
			h.RunWorkerFor(30 * time.Minute)
			h.aws.wantEmpty()
		})
	}
}

// The provider is temporarily unavailable for a single message, whose receive count is already high because of earlier
// crashes. As long as the queue allows plenty of receives, the message must neither stay hidden long after a short
// outage nor run out of attempts during a three-hour one.
func TestSingleUnavailableMessageIsRetriedSoonAfterOutage(t *testing.T) {
	basetest.SkipIfShort(t)
	for outage, grace := range map[time.Duration]time.Duration{
		3 * time.Minute: 2 * time.Minute, 3 * time.Hour: 70 * time.Minute,
	} {
		withAWS(t, func(t *testing.T, h *harness) {
			h.aws.setMaxReceives(100)
			h.Config.Dedupe.MaxAttempts = 25
			id := h.aws.sendKeyed("k", `{}`)
			for range 20 {
				h.aws.hide(t, id, time.Second)
				elapse(2 * time.Second)
			}
			back := time.Now().Add(outage)
			h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				if op.Key().ID == "k" && time.Now().Before(back) {
					return "", dedupe.Unavailable(workertest.ErrUnclassified)
				}
				return "paid", nil
			}
			w := h.StartWorker()
			for i := 0; time.Since(back) < grace; i++ {
				h.aws.sendKeyed(fmt.Sprint("other", i), `{}`)
				elapse(15 * time.Second)
			}
			w.Stop()
			h.aws.wantEmpty()
		})
	}
}

func TestOutageInFingerprintInputDoesNotConsumeReceives(t *testing.T) {
	withAWS(t, func(_ *testing.T, h *harness) {
		h.aws.setMaxReceives(1)
		back := time.Now().Add(10 * time.Minute)
		h.Config.FingerprintInput = func(context.Context, *queue.Message) (any, error) {
			if time.Now().Before(back) {
				return nil, dedupe.Unavailable(workertest.ErrUnclassified)
			}
			return "payload", nil
		}
		h.aws.sendMany("k", 3)
		h.RunWorkerFor(10*time.Minute + 20*time.Second)
		h.aws.wantEmpty()
	})
}

func TestRetryAfterFromFingerprintInputIsHonored(t *testing.T) {
	withAWS(t, func(_ *testing.T, h *harness) {
		h.aws.setMaxReceives(2)
		back := time.Now().Add(time.Minute)
		h.Config.FingerprintInput = func(context.Context, *queue.Message) (any, error) {
			if wait := time.Until(back); wait > 0 {
				return nil, dedupe.RetryAfter(workertest.ErrUnclassified, wait)
			}
			return "payload", nil
		}
		h.aws.sendKeyed("k", `{}`)
		h.RunWorkerFor(70 * time.Second)
		h.aws.wantEmpty()
	})
}

// A worker parks redelivered messages while its retries are failing. Here the last failure is minutes old and the
// redeliveries are long jobs abandoned by another process, so the worker must take only as many as it can run.
func TestOldFailureDoesNotMakeAWorkerHoardRedeliveries(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.setMaxReceives(5)
		h.Config.Workers, h.Config.Dedupe.MaxAttempts = 1, 2
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasPrefix(op.Key().ID, "bad") {
				return "", workertest.ErrUnclassified
			}
			return "done", wait(ctx, 5*time.Minute)
		}
		h.aws.sendKeyed("bad", `{}`)
		w := h.StartWorker()
		defer w.Stop()
		elapse(5 * time.Minute)
		w.Pause()
		elapse(time.Minute)
		for i := range 6 {
			h.aws.sendKeyed(fmt.Sprint("slow", i), `{}`)
		}
		other := h.aws.source()
		if _, err := other.Receive(t.Context(), 6); err != nil || other.Close(t.Context()) != nil {
			t.Fatal("the other process failed:", err)
		}
		w.Resume()
		if elapse(3 * time.Minute); w.Health().InFlight != 1 {
			t.Errorf("a worker with one handler holds %d messages, want 1", w.Health().InFlight)
		}
		elapse(30 * time.Minute)
	})
}
