package doctest_test

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/ratelimit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the code samples in docs/workers.md, except those about routing.

// A backlogEnv holds a job queue and the config of a worker that consumes it.
type backlogEnv struct {
	queue   *memqueue.Queue
	cfg     consumer.Config
	started atomic.Int32
}

func newBacklogEnv(job func(context.Context) error) *backlogEnv {
	env := &backlogEnv{queue: memqueue.New(memqueue.Config{})}
	env.cfg = consumer.Config{
		Operation: "mail", Source: env.queue.Source(), Store: memstore.New(), Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(ctx context.Context, _ map[string]any) error {
			env.started.Add(1)
			return job(ctx)
		}),
	}
	return env
}

// send enqueues count messages with the keys order-0, order-1 and so on. The group and the tenant may be empty.
func (env *backlogEnv) send(count int, group, tenant string) {
	for i := range count {
		attributes := map[string]string{queue.DefaultKeyAttribute: fmt.Sprint("order-", i)}
		if tenant != "" {
			attributes["Tenant"] = tenant
		}
		env.queue.Send(memqueue.Message{Group: group, Attributes: attributes, Body: []byte("{}")})
	}
}

func (env *backlogEnv) start(t *testing.T) *consumer.Consumer {
	t.Helper()
	worker, err := consumer.New(env.cfg)
	if err != nil {
		t.Fatal(err)
	}
	running := workertest.StartWorker(t, worker)
	t.Cleanup(func() { running.Stop() })
	return worker
}

func (env *backlogEnv) wantStartedAfter(t *testing.T, wait time.Duration, want int32) {
	t.Helper()
	workertest.AdvanceFakeTime(wait)
	if got := env.started.Load(); got != want {
		t.Errorf("got %d started handlers, want %d", got, want)
	}
}

func jobLasting(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func runUntilSignaled(ctx context.Context, cfg consumer.Config) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return consumer.Run(ctx, cfg)
}

// This test cancels the parent context instead of sending a real signal, which would also affect other tests.
func TestShutdownAcksTheRunningJob(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	env := newBacklogEnv(func(ctx context.Context) error {
		cancel()
		return ctx.Err()
	})
	env.send(1, "", "")
	if err := runUntilSignaled(ctx, env.cfg); err != nil || env.queue.Len() != 0 {
		t.Errorf("got %v and %d queued messages, want nil and none", err, env.queue.Len())
	}
}

func TestOnlyJobsWithinTheDrainTimeoutFinish(t *testing.T) {
	t.Parallel()
	for duration, wantQueued := range map[time.Duration]int{80 * time.Second: 0, 100 * time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			env := newBacklogEnv(jobLasting(duration))
			cfg := env.cfg
			cfg.DrainTimeout = 90 * time.Second // Allow 105 seconds before SIGKILL.
			env.send(1, "", "")
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := consumer.Run(ctx, cfg); err != nil || env.queue.Len() != wantQueued {
				t.Errorf("%v job: got %v and %d queued, want nil and %d", duration, err, env.queue.Len(), wantQueued)
			}
		})
	}
}

func TestPausedWorkerStartsNothingUntilResumed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		env := newBacklogEnv(jobLasting(0))
		worker := env.start(t)
		worker.Pause()
		env.send(1, "", "")
		env.wantStartedAfter(t, time.Minute, 0)
		worker.Resume()
		env.wantStartedAfter(t, time.Minute, 1)
	})
}

// These settings are only compiled here. Their effect is measured in tests/flow by
// TestShorterLeaseSpeedsUpTakeoverAtHigherCost.
func _(cfg *consumer.Config, url string) {
	cfg.Dedupe.Lease = 24 * time.Second
	cfg.Source = sqs.Queue(url, sqs.Config{VisibilityTimeout: 30 * time.Second})
}

func TestWorkersAndGroupsLimitConcurrency(t *testing.T) {
	t.Parallel()
	for group, want := range map[string]int32{"": 64, "customer-1": 1} {
		synctest.Test(t, func(t *testing.T) {
			env := newBacklogEnv(jobLasting(10 * time.Second))
			cfg := &env.cfg
			cfg.Workers = 64
			env.send(70, group, "")
			env.start(t)
			env.wantStartedAfter(t, 5*time.Second, want)
		})
	}
}

func TestTenantLimiterDelaysKeysBeyondTheBurst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		env := newBacklogEnv(jobLasting(0))
		cfg := &env.cfg
		var err error
		cfg.Tenant = consumer.TenantAttribute("Tenant")
		cfg.TenantLimiter, err = ratelimit.New(ratelimit.Config{PerSecond: 50, Burst: 200})
		if err != nil {
			t.Fatal(err)
		}
		env.start(t)
		// Concurrent claims can overshoot the burst, so exhaust it before sending the extra messages.
		env.send(200, "", "acme")
		env.wantStartedAfter(t, time.Millisecond, 200)
		env.send(203, "", "acme") // The first 200 are duplicates.
		env.send(1, "", "bolt")
		env.wantStartedAfter(t, time.Millisecond, 201)
		env.wantStartedAfter(t, time.Second, 204)
	})
}

func TestRateLimiterInHandlerCapsCallRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		env := newBacklogEnv(jobLasting(0))
		cfg := &env.cfg
		send := func(context.Context, Reminder) error { env.started.Add(1); return nil }
		limiter := rate.NewLimiter(10, 1) // ten calls a second
		cfg.Handler = consumer.Job(func(ctx context.Context, r Reminder) error {
			if err := limiter.Wait(ctx); err != nil {
				return err
			}
			return send(ctx, r)
		})
		env.send(30, "", "")
		env.start(t)
		env.wantStartedAfter(t, 950*time.Millisecond, 10)
		env.wantStartedAfter(t, 2*time.Second, 30)
	})
}
