package onlambda_test

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// The handler runs its step in a goroutine and stops waiting on cancellation. This is a common way to wrap a client
// that does not accept a context.
func TestProcessExitsIfStepOutlivesHandler(t *testing.T) {
	t.Parallel()
	for late, exits := range map[time.Duration]int32{time.Hour: 1, time.Second: 0} {
		inBubble(t, "refunds", func(t *testing.T, h *harness) {
			h.before = func(context.Context, string) error { <-time.After(late); return nil }
			h.change = func(c *consumer.Config) {
				c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) (string, error) {
					ctx, done := context.WithCancel(ctx)
					go func() { defer done(); _, _ = h.refund(ctx, op, in) }()
					<-ctx.Done()
					return "", ctx.Err()
				})
			}
			h.send("a")
			_ = h.invoke(h.process(), h.event(h.receive(1)))
			if got := h.exits.Load(); got != exits {
				t.Errorf("step taking %v: got %d exits, want %d", late, got, exits)
			}
			<-time.After(2 * time.Hour)
		})
	}
}

func TestHangingSenderDoesNotCauseExitOrDeadLetter(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		receipts, _ := h.makeQueue("receipts", nil)
		h.change = func(c *consumer.Config) {
			c.Dedupe.Sender = sqs.NewSender(sqs.SenderConfig{Client: h.client})
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) (string, error) {
				_ = outbox.Send(ctx, op, dedupe.OutboxMessage{To: receipts, Body: []byte(in.ID)})
				return h.refund(ctx, op, in)
			})
		}
		h.send("a")
		hang, end := awstest.Delay("SendMessageBatch", time.Hour, 0), time.Now().Add(time.Hour)
		hang.Match = func(awstest.Call) bool { return time.Now().Before(end) }
		h.server.Inject(hang)
		h.poll(mapping{})
		h.wantPaid(0, "a")
		if exits, sent := h.exits.Load(), len(h.server.Messages("receipts")); exits != 0 || sent != 1 {
			t.Errorf("got %d exits and %d receipts, want 0 and 1", exits, sent)
		}
		<-time.After(time.Hour)
	})
}

// On Lambda Managed Instances, one process serves several invocations at a time.
func TestExitWaitsForConcurrentInvocations(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"handler", "lookup function"} {
		t.Run(who, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(t *testing.T, h *harness) {
				hang := func(context.Context) error { <-time.After(time.Hour); return nil }
				h.before = func(ctx context.Context, id string) error {
					if id != "overruns" {
						return takes(20*time.Second)(ctx, id)
					}
					if who == "handler" {
						return hang(ctx)
					}
					return errBank
				}
				exits := make(chan error, 10)
				f := onlambda.SQSWithExit(func(why error) { exits <- why }, &h.stdout, h.config())
				h.send("overruns")
				if who == "lookup function" {
					h.lookedUp = hang
					h.deliver(mapping{}, f, h.receive(1))
					<-time.After(10 * time.Minute)
				}

				var all sync.WaitGroup
				event := h.event(h.receive(1))
				all.Go(func() { wantError(t, h.invoke(f, event), "1 of 1 messages will be retried") })
				for _, id := range []string{"during", "afterwards"} {
					<-time.After(16 * time.Second)
					h.send(id)
					event := h.event(h.receive(1))
					all.Go(func() {
						err := h.invoke(f, event)
						if err != nil || h.state(id) != store.StateCompleted || len(exits) > 0 {
							t.Errorf("%s: got %v and %d exits, want a completed refund first", id, err, len(exits))
						}
					})
				}
				all.Wait()

				<-time.After(time.Minute)
				if len(exits) != 1 {
					t.Fatalf("got %d exits of the idle process, want 1", len(exits))
				}
				wantError(t, <-exits, "a "+who+" of refund")
				<-time.After(2 * time.Hour)
				if got := h.state("overruns"); who == "handler" && got != store.StateCompleted {
					t.Errorf("got %v when the process kept running, want the late success recorded", got)
				}
			})
		})
	}
}

// hangService makes all subsequent calls to the service hang.
func (h *harness) hangService(service string) {
	h.server.Inject(awstest.Fault{
		Match:  func(c awstest.Call) bool { return c.Service == service },
		Before: func(ctx context.Context, _ awstest.Call) { <-ctx.Done() },
	})
}

// invokeNoLeaks invokes f and checks that it neither leaks a goroutine nor exits the process.
func (h *harness) invokeNoLeaks(f function, event string) error {
	h.t.Helper()
	before := goroutines()
	err := h.invoke(f, event)
	if left, exits := goroutines()-before, h.exits.Load(); left != 0 || exits != 0 {
		h.t.Errorf("got %d leaked goroutines, %d exits and error %v, want no leaks or exits", left, exits, err)
	}
	return err
}

func TestUnresponsiveSQSIsReportedWithoutExiting(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		warm   bool
		age    time.Duration // age of the batch; an old batch has its visibility timeout extended
		result error
		want   string
	}{
		"a cold start":  {want: "sqs"},
		"a delete":      {warm: true},
		"a nack":        {warm: true, result: dedupe.Unavailable(errBank), want: "SQS did not respond"},
		"a dead letter": {warm: true, result: dedupe.Permanent(errBank), want: "SQS did not respond"},
		"an extension":  {warm: true, age: time.Minute, result: errBank, want: "SQS did not respond"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
				f := h.process()
				if c.warm {
					h.send("first")
					h.deliver(mapping{}, f, h.receive(1))
				}
				h.before = failWith(c.result)
				h.send("a")
				event := h.event(h.receive(1))
				<-time.After(c.age)
				h.hangService("sqs")
				err := h.invokeNoLeaks(f, event)
				if c.want != "" {
					wantError(t, err, c.want)
					wantError(t, err, "VPC")
				} else if err != nil {
					t.Errorf("got %v, want success so that Lambda deletes the message", err)
				}
			})
		})
	}
}

func TestUnresponsiveStoreDoesNotCauseExit(t *testing.T) {
	t.Parallel()
	// A handler that returns late leaves less time to store its outcome.
	for name, runs := range map[string]time.Duration{"at once": 0, "late": timeout - 4*time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(t *testing.T, h *harness) {
				h.after = func(context.Context, string) error {
					h.hangService("dynamodb")
					<-time.After(runs)
					return nil
				}
				h.send("a")
				wantError(t, h.invokeNoLeaks(h.process(), h.event(h.receive(1))), "1 of 1 messages will be retried")
			})
		})
	}
}

// hangingBlobs is a blob store whose writes hang until they are canceled.
type hangingBlobs struct{ results.BlobStore }

func (hangingBlobs) CheckAtStartup(context.Context) error { return nil }

func (hangingBlobs) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestLateHandlerCompletesWithoutResultIfBlobStoreHangs(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.change = func(c *consumer.Config) {
			c.Dedupe.MaxResultBytes = 4 << 10
			c.Dedupe.Results = must(results.New(results.Config{Blobs: hangingBlobs{}}))
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) ([]byte, error) {
				_, err := h.refund(ctx, op, in)
				<-time.After(timeout - 3*time.Second)
				incompressible := make([]byte, 8<<10)
				_, _ = rand.Read(incompressible)
				return incompressible, err
			})
		}
		h.send("a")
		if err := h.invokeNoLeaks(h.process(), h.event(h.receive(1))); err != nil {
			t.Error(err)
		}
		if rec := h.record("a"); rec.Result == nil || rec.Result.Omitted == "" {
			t.Errorf("got state %v, want a completed record with its result omitted", rec.State)
		}
	})
}

func TestFailureToStoreLookupResultDoesNotCauseExit(t *testing.T) {
	t.Parallel()
	for _, asker := range []string{"a redelivery", "a scheduled run"} {
		t.Run(asker, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(_ *testing.T, h *harness) {
				f := h.process()
				h.after = failOnce("a", errBank)
				h.send("a")
				h.deliver(mapping{}, f, h.receive(1))
				<-time.After(10 * time.Minute)
				h.lookedUp = func(ctx context.Context) error {
					<-ctx.Done()
					h.hangService("dynamodb")
					return nil
				}
				event := schedule
				if asker == "a redelivery" {
					event = h.event(h.receive(1))
				}
				_ = h.invokeNoLeaks(f, event)
				if h.lookups.Load() != 1 {
					h.t.Errorf("got %d lookups, want 1", h.lookups.Load())
				}
			})
		})
	}
}
