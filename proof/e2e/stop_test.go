package e2e_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// unaware is a connection whose server goes on with a call after the caller has hung up, as SQS does with a poll.
type unaware struct{ base *http.Client }

func (u unaware) Do(r *http.Request) (*http.Response, error) {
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
		res, err = u.base.Do(detached) //nolint:bodyclose // The caller closes it, and it holds only memory.
	}()
	select {
	case <-done:
		return res, err
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func TestCleanStopHidesNoMessage(t *testing.T) {
	t.Parallel()
	for _, drain := range []time.Duration{0, time.Second} {
		inCloud(t, func(t *testing.T, r *rig) {
			r.Config.Drain = drain
			r.cloud.use(unaware{r.cloud.server.Client()})
			w := r.Start()
			elapse(time.Second)
			w.Cancel()
			elapse(16 * time.Second)
			r.cloud.keyed("late", `{}`)
			elapse(time.Second)
			w.Stop()
			if r.cloud.left()[0].InFlight {
				t.Errorf("Drain %v: the stopped worker's poll hides the message", drain)
			}
		})
	}
}

// The wait for a poll runs beside the drain, and ends even if SQS never answers.
func TestStopFitsIntoThirtySeconds(t *testing.T) {
	t.Parallel()
	for _, work := range []time.Duration{0, 14 * time.Second} {
		inCloud(t, func(t *testing.T, r *rig) {
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				return "done", wait(ctx, 21*time.Second+work)
			}
			r.cloud.keyed("k", `{}`)
			w := r.Start()
			elapse(time.Second)
			r.cloud.server.Inject(awstest.Delay("ReceiveMessage", time.Hour, 0))
			elapse(20 * time.Second)
			if took := w.Stop(); took >= 30*time.Second {
				t.Errorf("with %v of work left, the stop took %v", work, took)
			}
			r.cloud.wantEmpty()
		})
	}
}

// The bubble fails the test if the call outlives Run.
func TestStopDoesNotWaitToExtendADeletedMessage(t *testing.T) {
	t.Parallel()
	inCloud(t, func(t *testing.T, r *rig) {
		r.cloud.access.WaitTime = time.Second
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, 11*time.Second) // The extension is due after 10 s.
		}
		r.cloud.keyed("k", `{}`)
		r.cloud.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", time.Hour, 0).Once())
		w := r.Start()
		elapse(12 * time.Second)
		if took := w.Stop(); took > time.Second {
			t.Errorf("the stop took %v, want at most the poll's second", took)
		}
		r.cloud.wantEmpty()
	})
}

// LIF-11: the worker stops mid-handler on a queue that allows one receive. Given time, the handler finishes. Otherwise
// SQS dead-letters the message, as the worker warned at startup. Nothing counts as failed, and a redrive runs it.
func TestLIF11_StopWhereTheQueueAllowsOneReceive(t *testing.T) {
	for grace, runs := range map[time.Duration]int{10 * time.Second: 1, time.Second: 2} {
		t.Run(grace.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				var log page
				r.cloud.access.Logger = slog.New(slog.NewTextHandler(&log, nil))
				r.cloud.maxReceives(1)
				r.Config.Drain, r.Config.Ledger.AttemptBound = grace, 1
				r.Handle = workertest.Takes(3 * time.Second)
				r.cloud.keyed("k", `{"amount":1}`)
				w := r.Start()
				elapse(time.Second)
				w.Stop()
				if !strings.Contains(log.String(), "max_receive_count=1") {
					t.Errorf("want a warning of the policy in %s", log.String())
				}
				w = r.Start()
				elapse(time.Minute)
				if runs == 2 {
					rec := r.cloud.wantState(keyOf("k"), store.StateRetryable)
					if rec.Attempt != 0 || rec.NeedsAttention != 0 || len(r.cloud.letters()) != 1 {
						t.Errorf("record %+v and %d dead letters, want no attempt counted and the queue's own letter",
							rec, len(r.cloud.letters()))
					}
					r.cloud.redrive()
					elapse(time.Minute)
				}
				w.Stop()
				r.WantRuns("k", runs)
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.wantEmpty()
			})
		})
	}
}
