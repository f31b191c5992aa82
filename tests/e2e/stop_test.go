package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// detachedClient is an HTTP client whose requests keep running on the server after the caller cancels them, as an SQS
// long poll does.
type detachedClient struct{ base *http.Client }

func (u detachedClient) Do(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	detached := r.Clone(context.WithoutCancel(r.Context()))
	detached.Body = io.NopCloser(bytes.NewReader(body))
	var res *http.Response
	done := make(chan struct{})
	go func() {
		defer close(done)
		res, err = u.base.Do(detached) //nolint:bodyclose // The caller closes it, and the body is in memory anyway.
	}()
	select {
	case <-done:
		return res, err
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func TestGracefulShutdownLeavesNoMessageInvisible(t *testing.T) {
	t.Parallel()
	for _, drain := range []time.Duration{0, time.Second} {
		withAWS(t, func(t *testing.T, h *harness) {
			h.Config.DrainTimeout = drain
			h.aws.useHTTPClient(detachedClient{h.aws.server.Client()})
			w := h.StartWorker()
			elapse(time.Second)
			w.Cancel()
			elapse(16 * time.Second)
			h.aws.sendKeyed("late", `{}`)
			elapse(time.Second)
			w.Stop()
			if h.aws.left()[0].InFlight {
				t.Errorf("DrainTimeout %v: the stopped worker's poll left the message invisible", drain)
			}
		})
	}
}

// Shutdown waits for the pending poll while it drains the handlers, and gives up on the poll if SQS never responds.
func TestShutdownFinishesWithinThirtySeconds(t *testing.T) {
	t.Parallel()
	for _, work := range []time.Duration{0, 14 * time.Second} {
		withAWS(t, func(t *testing.T, h *harness) {
			h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				return "done", wait(ctx, 21*time.Second+work)
			}
			h.aws.sendKeyed("k", `{}`)
			w := h.StartWorker()
			elapse(time.Second)
			h.aws.server.Inject(awstest.Delay("ReceiveMessage", time.Hour, 0))
			elapse(20 * time.Second)
			if took := w.Stop(); took >= 30*time.Second {
				t.Errorf("with %v of work left, shutdown took %v", work, took)
			}
			h.aws.wantEmpty()
		})
	}
}

// If the stalled visibility extension outlives Run, synctest fails the test.
func TestShutdownDoesNotWaitToExtendDeletedMessage(t *testing.T) {
	t.Parallel()
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.access.WaitTime = time.Second
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, 11*time.Second) // The extension is due after 10 s.
		}
		h.aws.sendKeyed("k", `{}`)
		h.aws.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", time.Hour, 0).Once())
		w := h.StartWorker()
		elapse(12 * time.Second)
		if took := w.Stop(); took > time.Second {
			t.Errorf("shutdown took %v, want at most the poll's wait time of 1s", took)
		}
		h.aws.wantEmpty()
	})
}

// The worker shuts down while a handler is running, on a queue with a maxReceiveCount of 1. If DrainTimeout is long
// enough, the handler finishes. Otherwise the message is dead-lettered, its record is flagged as needing attention, and
// a redrive runs it again.
// Reported elsewhere: each deploy killed running jobs and dead-lettered their messages.
// https://github.com/cashapp/misk/pull/3892
func TestShutdownOnLastReceiveFinishesOrDeadLettersMessage(t *testing.T) {
	for grace, runs := range map[time.Duration]int{10 * time.Second: 1, time.Second: 2} {
		t.Run(grace.String(), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.aws.setMaxReceives(1)
				h.Config.DrainTimeout, h.Config.Dedupe.MaxAttempts = grace, 1
				h.Handle = workertest.SlowHandler(3 * time.Second)
				h.aws.sendKeyed("k", `{"amount":1}`)
				w := h.StartWorker()
				elapse(time.Second)
				w.Stop()
				w = h.StartWorker()
				elapse(time.Minute)
				if runs == 2 {
					rec := h.aws.wantState(keyOf("k"), store.StateRetryable)
					if rec.Attention.Reasons != store.AttentionExhausted || len(h.aws.deadLetters()) != 1 {
						t.Errorf("got record %+v and %d dead letters, want an exhausted record and 1 dead letter",
							rec, len(h.aws.deadLetters()))
					}
					h.aws.redrive()
					elapse(time.Minute)
				}
				w.Stop()
				h.WantRuns("k", runs)
				h.aws.wantState(keyOf("k"), store.StateCompleted)
				h.aws.wantEmpty()
			})
		})
	}
}

// Ten messages arrive 200 ms after shutdown begins, while a long poll is still pending. The worker requeues what it
// receives immediately and creates no records, so another worker gets the messages within seconds despite the long
// visibility timeout.
// Reported elsewhere: a long poll returned after shutdown, and its messages stayed hidden.
// https://github.com/ruby-shoryuken/shoryuken/issues/677
func TestMessagesReceivedDuringShutdownAreRequeuedImmediately(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.access.VisibilityTimeout = 10 * time.Minute
		h.Config.DrainTimeout = 5 * time.Second
		one := h.StartWorker()
		elapse(5 * time.Second) // in the middle of a poll
		stopped := make(chan time.Duration, 1)
		go func() { stopped <- one.Stop() }()
		elapse(200 * time.Millisecond)
		var keys []string
		for i := range 10 {
			keys = append(keys, fmt.Sprint("k", i))
			h.aws.sendKeyed(keys[i], `{"amount":1}`)
		}
		if took := <-stopped; took > 5*time.Second {
			t.Errorf("shutdown took %v", took)
		}
		h.WantNoRunsOrStoreCalls()
		for _, k := range keys {
			h.aws.wantState(keyOf(k), store.StateAbsent)
		}
		two := h.StartWorker()
		elapse(2 * time.Second)
		for _, k := range keys {
			h.WantRuns(k, 1)
		}
		two.Stop()
		h.aws.wantEmpty()
	})
}

// A shutdown cancels twenty handlers before they start a side effect. In recovery modes that allow a rerun, this does
// not count as a failure, so the next worker completes all of them even though MaxAttempts is 1.
// Reported elsewhere: handlers canceled by a shutdown were counted as failed.
// https://github.com/dapr/components-contrib/issues/4281
func TestCancellationByShutdownDoesNotCountAsAttempt(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, mode := range []store.RecoveryMode{store.Rerun, store.RerunUnlessStarted} {
		for name, result := range map[string]func(context.Context) error{
			"returns ctx.Err":        func(ctx context.Context) error { return ctx.Err() },
			"returns context.Cause":  context.Cause,
			"returns a custom error": func(context.Context) error { return errPlain },
		} {
			t.Run(mode.String()+", "+name, func(t *testing.T) {
				withAWS(t, func(t *testing.T, h *harness) {
					const n = 20
					h.Config.Recovery, h.Config.Dedupe.MaxAttempts, h.Config.Workers = inMode(mode), 1, n
					var again atomic.Bool
					h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
						if again.Load() {
							if op.Attempt() != 1 {
								t.Errorf("got attempt %d after shutdown, want 1", op.Attempt())
							}
							return chargeReturning(ctx, op, nil)
						}
						<-ctx.Done()
						return "", result(ctx)
					}
					for i := range n {
						h.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
					}
					w := h.StartWorker()
					elapse(10 * time.Second)
					if got := w.Health().Running; got != n {
						t.Fatalf("%d handlers are running before shutdown, want %d", got, n)
					}
					w.Stop()
					for i := range n {
						rec := h.aws.wantState(keyOf(fmt.Sprint("k", i)), store.StateRetryable)
						if rec.Retry.Attempt != 0 || rec.Attention.Reasons != 0 {
							t.Errorf(
								"record %s has %d attempts and attention reasons %b, want 0 for both",
								rec.Key.ID, rec.Retry.Attempt, rec.Attention.Reasons)
						}
					}
					if len(h.aws.deadLetters()) != 0 || len(h.aws.left()) != n {
						t.Errorf("%d dead letters and %d messages after shutdown, want 0 and %d",
							len(h.aws.deadLetters()), len(h.aws.left()), n)
					}
					again.Store(true)
					h.RunWorkerFor(10 * time.Second)
					for i := range n {
						id := fmt.Sprint("k", i)
						h.aws.wantState(keyOf(id), store.StateCompleted)
						h.WantRuns(id, 2)
					}
					h.aws.wantEmpty()
				})
			})
		}
	}
}
