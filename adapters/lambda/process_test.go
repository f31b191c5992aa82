package onlambda_test

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"
	"time"

	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// Handlers often wrap a client that takes no context in this way.
func TestAStepThatOutlivesItsHandlerEndsTheProcess(t *testing.T) {
	t.Parallel()
	for late, exits := range map[time.Duration]int32{time.Hour: 1, time.Second: 0} {
		inBubble(t, "refunds", func(t *testing.T, r *rig) {
			r.before = func(context.Context, string) error { <-time.After(late); return nil }
			r.change = func(c *consumer.Config) {
				c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) (string, error) {
					ctx, done := context.WithCancel(ctx)
					go func() { defer done(); _, _ = r.refund(ctx, op, in) }()
					<-ctx.Done()
					return "", ctx.Err()
				})
			}
			r.send("a")
			_ = r.invoke(r.process(), r.event(r.receive(1)))
			if got := r.exits.Load(); got != exits {
				t.Errorf("a step of %v: got %d exits, want %d", late, got, exits)
			}
			<-time.After(2 * time.Hour)
		})
	}
}

func TestASenderThatHangsEndsNoProcessAndMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		receipts, _ := r.makeQueue("receipts", nil)
		r.change = func(c *consumer.Config) {
			c.Ledger.Sender = sqs.NewSender(sqs.SenderConfig{Client: r.client})
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) (string, error) {
				_ = outbox.Send(ctx, op, dedupe.Outgoing{To: receipts, Body: []byte(in.ID)})
				return r.refund(ctx, op, in)
			})
		}
		r.send("a")
		hang, end := awstest.Delay("SendMessageBatch", time.Hour, 0), time.Now().Add(time.Hour)
		hang.Match = func(awstest.Call) bool { return time.Now().Before(end) }
		r.server.Inject(hang)
		r.poll(mapping{})
		r.wantPaid(0, "a")
		if exits, sent := r.exits.Load(), len(r.server.Messages("receipts")); exits != 0 || sent != 1 {
			t.Errorf("got %d exits and %d receipts, want 0 and 1", exits, sent)
		}
		<-time.After(time.Hour)
	})
}

// On Lambda Managed Instances, one process serves several invocations at a time.
func TestAnOverrunLetsTheOtherInvocationsOfItsProcessFinish(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"handler", "finder"} {
		t.Run(who, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(t *testing.T, r *rig) {
				hang := func(context.Context) error { <-time.After(time.Hour); return nil }
				r.before = func(ctx context.Context, id string) error {
					if id != "overruns" {
						return takes(20*time.Second)(ctx, id)
					}
					if who == "handler" {
						return hang(ctx)
					}
					return errBank
				}
				exits := make(chan error, 10)
				f := onlambda.Exiting(func(why error) { exits <- why }, &r.stdout, r.config())
				r.send("overruns")
				if who == "finder" {
					r.asked = hang
					r.deliver(mapping{}, f, r.receive(1))
					<-time.After(10 * time.Minute)
				}

				var all sync.WaitGroup
				event := r.event(r.receive(1))
				all.Go(func() { wantError(t, r.invoke(f, event), "1 of 1 messages will come back") })
				for _, id := range []string{"during", "afterwards"} {
					<-time.After(16 * time.Second)
					r.send(id)
					event := r.event(r.receive(1))
					all.Go(func() {
						err := r.invoke(f, event)
						if err != nil || r.state(id) != store.StateCompleted || len(exits) > 0 {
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
				if got := r.state("overruns"); who == "handler" && got != store.StateCompleted {
					t.Errorf("got %v in a process that has lived on, want the late success recorded", got)
				}
			})
		})
	}
}

// silence lets the calls of a service hang from now on.
func (r *rig) silence(service string) {
	r.server.Inject(awstest.Fault{
		Match:  func(c awstest.Call) bool { return c.Service == service },
		Before: func(ctx context.Context, _ awstest.Call) { <-ctx.Done() },
	})
}

// invokeInSilence wants the invocation to end all of its calls, and the process to live on.
func (r *rig) invokeInSilence(f function, event string) error {
	r.t.Helper()
	before := goroutines()
	err := r.invoke(f, event)
	if left, exits := goroutines()-before, r.exits.Load(); left != 0 || exits != 0 {
		r.t.Errorf("got %d more goroutines, %d exits and %v, want no goroutine and no exit", left, exits, err)
	}
	return err
}

func TestASilentSQSIsNamedAndEndsNoProcess(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		warm   bool
		age    time.Duration // of the batch; an old one is hidden anew
		result error
		want   string
	}{
		"a cold start": {want: "sqs"},
		"a delete":     {warm: true},
		"a nack":       {warm: true, result: dedupe.Unavailable(errBank), want: "SQS did not answer"},
		"a letter":     {warm: true, result: dedupe.Permanent(errBank), want: "SQS did not answer"},
		"an extension": {warm: true, age: time.Minute, result: errBank, want: "SQS did not answer"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
				f := r.process()
				if c.warm {
					r.send("first")
					r.deliver(mapping{}, f, r.receive(1))
				}
				r.before = failWith(c.result)
				r.send("a")
				event := r.event(r.receive(1))
				<-time.After(c.age)
				r.silence("sqs")
				err := r.invokeInSilence(f, event)
				if c.want != "" {
					wantError(t, err, c.want)
					wantError(t, err, "VPC")
				} else if err != nil {
					t.Errorf("got %v, want a success, after which Lambda deletes the message", err)
				}
			})
		})
	}
}

func TestASilentStoreEndsNoProcess(t *testing.T) {
	t.Parallel()
	// A handler that is slow to stop leaves its outcome less time.
	for name, runs := range map[string]time.Duration{"at once": 0, "late": timeout - 4*time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(t *testing.T, r *rig) {
				r.after = func(context.Context, string) error {
					r.silence("dynamodb")
					<-time.After(runs)
					return nil
				}
				r.send("a")
				wantError(t, r.invokeInSilence(r.process(), r.event(r.receive(1))), "1 of 1 messages will come back")
			})
		})
	}
}

// silentBlobs is a blob store whose writes never answer.
type silentBlobs struct{ results.BlobStore }

func (silentBlobs) CheckSetup(context.Context) error { return nil }

func (silentBlobs) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestASilentBlobStoreCostsALateHandlerOnlyItsResult(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		r.change = func(c *consumer.Config) {
			c.Ledger.MaxResult = 4 << 10
			c.Ledger.Results = must(results.New(results.Config{Blobs: silentBlobs{}}))
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, in refund) ([]byte, error) {
				_, err := r.refund(ctx, op, in)
				<-time.After(timeout - 3*time.Second)
				incompressible := make([]byte, 8<<10)
				_, _ = rand.Read(incompressible)
				return incompressible, err
			})
		}
		r.send("a")
		if err := r.invokeInSilence(r.process(), r.event(r.receive(1))); err != nil {
			t.Error(err)
		}
		if rec := r.record("a"); rec.Result == nil || rec.Result.Omitted == "" {
			t.Errorf("got a record that is %v, want a completed one whose body is left out", rec.State)
		}
	})
}

func TestAnAnswerThatCannotBeWrittenEndsNoProcess(t *testing.T) {
	t.Parallel()
	for _, asker := range []string{"a redelivery", "a sweep"} {
		t.Run(asker, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(_ *testing.T, r *rig) {
				f := r.process()
				r.after = once("a", errBank)
				r.send("a")
				r.deliver(mapping{}, f, r.receive(1))
				<-time.After(10 * time.Minute)
				r.asked = func(ctx context.Context) error {
					<-ctx.Done()
					r.silence("dynamodb")
					return nil
				}
				event := schedule
				if asker == "a redelivery" {
					event = r.event(r.receive(1))
				}
				_ = r.invokeInSilence(f, event)
				if r.questions.Load() != 1 {
					r.t.Errorf("got %d questions, want 1", r.questions.Load())
				}
			})
		})
	}
}
