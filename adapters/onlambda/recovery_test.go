package onlambda_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// breakTable injects a fault into all calls to DynamoDB.
func (h *harness) breakTable(f awstest.Fault, while func() bool) {
	f.Match = func(c awstest.Call) bool {
		return while() && !strings.Contains(c.Operation, "Message") && !strings.Contains(c.Operation, "Queue")
	}
	h.server.Inject(f)
}

// A checkedStore has a Check method with no timeout of its own, so the check hangs while the store is down.
type checkedStore struct {
	*memstore.Store

	down func() bool
}

func (s checkedStore) Describe() store.Capabilities {
	caps := s.Store.Describe()
	caps.Check = s.Check
	return caps
}

func (s checkedStore) Check(ctx context.Context) error {
	if s.down() {
		<-ctx.Done()
	}
	return ctx.Err()
}

func TestOneHourOutageDoesNotCauseDeadLetters(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	bank := func(fail func(context.Context, string) error) func(*harness, func() bool) {
		return func(h *harness, down func() bool) {
			h.before = func(ctx context.Context, id string) error {
				if down() {
					return fail(ctx, id)
				}
				return nil
			}
			h.lookedUp = func(ctx context.Context) error { return h.before(ctx, "") }
		}
	}
	fails := func(err error) func(context.Context, string) error {
		return func(context.Context, string) error { return err }
	}
	table := func(f awstest.Fault) func(*harness, func() bool) {
		return func(h *harness, down func() bool) { h.breakTable(f, down) }
	}
	for name, outage := range map[string]func(*harness, func() bool){
		"the store fails":      table(awstest.FailBefore("", 500, "InternalServerError")),
		"the store hangs":      table(awstest.Delay("", time.Hour, 0)),
		"the store is missing": table(awstest.FailBefore("", 400, "ResourceNotFoundException")),
		"the first check hangs": func(h *harness, down func() bool) {
			records := checkedStore{memstore.New(), down}
			h.change = func(c *consumer.Config) { c.Store = records }
		},
		"the bank is down":         bank(fails(dedupe.Unavailable(errBank))),
		"the bank does not commit": bank(fails(dedupe.NotCommitted(errBank))),
		"the outcome is unknown":   bank(fails(errBank)),
		"the bank hangs":           bank(takes(time.Hour)),
		"the bank hangs under SameKey": func(h *harness, down func() bool) {
			bank(takes(time.Hour))(h, down)
			h.change = func(c *consumer.Config) { c.Recovery = dedupe.SameKey(24 * time.Hour) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for queue, m := range map[string]mapping{"refunds": {cold: true}, "refunds.fifo": {partial: true}} {
				inBubble(t, queue, func(t *testing.T, h *harness) {
					end := time.Now().Add(time.Hour)
					outage(h, func() bool { return time.Now().Before(end) })
					h.send("a", "b", "c")
					h.poll(m)
					h.wantPaid(0, "a", "b", "c")
					if time.Now().Before(end) {
						t.Error("the refunds were paid during the outage")
					}
				})
			}
		})
	}
}

func TestWarmFunctionSurvivesOneHourStoreOutage(t *testing.T) {
	t.Parallel()
	fails, hangs := awstest.FailBefore("", 500, "InternalServerError"), awstest.Delay("", time.Hour, 0)
	for _, f := range []awstest.Fault{fails, hangs} {
		inBubble(t, "refunds", func(_ *testing.T, h *harness) {
			end := time.Now().Add(time.Hour)
			h.breakTable(f, func() bool { return len(h.payments()) > 0 && time.Now().Before(end) })
			h.change = func(c *consumer.Config) { c.Workers = 1 }
			h.send("a", "b", "c")
			h.poll(mapping{})
			h.wantPaid(0, "a", "b", "c")
		})
	}
}

func TestRedeliveryTriggersLookupAfterMaxLatency(t *testing.T) {
	t.Parallel()
	for _, paid := range []bool{true, false} {
		inBubble(t, "refunds", func(t *testing.T, h *harness) {
			if paid {
				h.after = failOnce("a", errBank)
			} else {
				h.before = failOnce("a", errBank)
			}
			h.allowReceives("100") // Close to maxReceiveCount, the retry delay would be longer.
			began, resolved := time.Now(), 0
			h.change = func(c *consumer.Config) {
				c.Recovery = c.Recovery.WithMaxSearchLag(0)
				c.Reconciler.Observe = func(context.Context, reconcile.Event) { resolved++ }
			}
			h.send("a")
			n := h.poll(mapping{cold: true})
			h.wantPaid(0, "a")
			if took := time.Since(began); n != 2 || resolved != 1 || took < maxLatency || took > 3*time.Minute {
				t.Errorf("got %d deliveries and %d events in %v, want 2 and 1, soon after the maximum latency",
					n, resolved, took)
			}
		})
	}
}

func TestEarlyDuplicateDoesNotTriggerLookup(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.after = failOnce("a", errBank)
		for range 2 {
			h.send("a")
			h.deliver(mapping{}, h.process(), h.receive(1))
			<-time.After(maxLatency)
		}
		if n := h.lookups.Load(); n != 0 {
			t.Errorf("got %d lookups before maxLatency had passed, want none", n)
		}
	})
}

// payAndCrash simulates a function that pays the given refunds and crashes before recording the outcomes. The messages
// are never redelivered.
func (h *harness) payAndCrash(records store.Store, ids ...string) {
	cfg := h.config()
	cfg.Store = deadStore(func() store.Store { return records })
	for _, id := range ids {
		h.send(id)
		batch := h.receive(1)
		_ = h.invoke(onlambda.SQSWithExit(func(error) {}, &h.stdout, cfg), h.event(batch)) // Storing the outcome fails.
		must(h.client.DeleteMessage(h.t.Context(),
			&awssqs.DeleteMessageInput{QueueUrl: &h.url, ReceiptHandle: batch[0].ReceiptHandle}))
	}
	<-time.After(10 * time.Minute)
}

// A deadStore fails every write that would record the outcome of a step or a run.
type deadStore func() store.Store

func (s deadStore) Describe() store.Capabilities { return store.Capabilities{List: s.List} }

func (s deadStore) List(ctx context.Context, q store.Query) (store.Page, error) {
	return s().Describe().List(ctx, q)
}

func (s deadStore) Load(ctx context.Context, k store.Key) (store.Record, error) {
	return s().Load(ctx, k)
}

func (s deadStore) CompareAndSwap(
	ctx context.Context, k store.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if _, inStep := next.InterruptedStep(); next.State != store.StateInProgress || len(next.Steps) > 0 && !inStep {
		return store.Record{}, errors.New("dead")
	}
	return s().CompareAndSwap(ctx, k, e, next)
}

func TestAScheduledRunFindsRecordsWhoseMessageIsGone(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.after = failOnce("unknown", errBank)
		h.send("unknown")
		h.deliver(mapping{}, h.process(), h.receive(1))
		h.payAndCrash(h.config().Store, "dead")
		if err := h.invoke(onlambda.Reconcile(h.config()), `"any event"`); err != nil {
			t.Fatal(err)
		}
		if a, b := h.state("unknown"), h.state("dead"); a != store.StateCompleted || b != store.StateCompleted {
			t.Errorf("got %v and %v, want both completed", a, b)
		}
		for _, scans := range []bool{false, true} {
			<-time.After(30 * time.Minute)
			h.server.ResetCalls()
			if err := h.invoke(h.process(), schedule); err != nil || (h.server.CallCount("Scan") > 0) != scans {
				t.Errorf("got %v and %d scans, want one pass each hour", err, h.server.CallCount("Scan"))
			}
		}
	})
}

func TestShortScheduledRunsCoverALargeTable(t *testing.T) {
	t.Parallel()
	for _, every := range []time.Duration{time.Second, time.Minute} { // one and four scan segments, respectively
		inBubble(t, "refunds", func(t *testing.T, h *harness) {
			records, ids := memstore.New(), numbered(100)
			h.change = func(c *consumer.Config) {
				c.Store, c.Reconciler.ScanRate, c.Reconciler.ScanInterval = records, 1, every
			}
			h.payAndCrash(records, ids...)
			for range 8 { // Each run reads 16 records.
				if err := h.invoke(h.process(), schedule); err != nil {
					t.Fatal(err)
				}
			}
			for _, id := range ids {
				if got := h.state(id); got != store.StateCompleted {
					t.Fatalf("%s is %v, want completed", id, got)
				}
			}
		})
	}
}

func TestAScheduledRunReportsAStoreThatCannotBeScanned(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.server.Inject(awstest.FailBefore("Scan", 400, "AccessDeniedException"))
		wantError(t, h.invoke(h.process(), schedule), "scanning segment")
	})
}

func (h *harness) allowReceives(n string) {
	dead := "arn:aws:sqs:us-east-1:000000000000:" + h.dead
	policy := `{"maxReceiveCount":` + n + `,"deadLetterTargetArn":"` + dead + `"}`
	must(h.client.SetQueueAttributes(h.t.Context(), &awssqs.SetQueueAttributesInput{
		QueueUrl:   &h.url,
		Attributes: map[string]string{"RedrivePolicy": policy},
	}))
}

// The last refund in the group is returned to the queue twice before it first runs. Its higher receive count must not
// be mistaken for a long outage.
func TestHighMaxReceiveCountAllowsPromptRetryAfterOutage(t *testing.T) {
	t.Parallel()
	down := dedupe.Unavailable(errBank)
	for name, c := range map[string]struct {
		err                error
		lasts, least, most time.Duration
	}{
		"brief outage":      {down, time.Second, 0, 3 * time.Minute},
		"with RetryAfter":   {dedupe.RetryAfter(down, 30*time.Minute), time.Second, 30 * time.Minute, time.Hour},
		"three-hour outage": {down, 3 * time.Hour, 3 * time.Hour, 3*time.Hour + 15*time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
				h.allowReceives("100")
				ids, began := numbered(10), time.Now()
				var from time.Time
				h.before = func(ctx context.Context, id string) error {
					if id == ids[9] && from.IsZero() {
						from = time.Now()
					}
					if id == ids[9] && time.Since(from) < c.lasts {
						return c.err
					}
					return takes(4*time.Second)(ctx, id)
				}
				h.send(ids...)
				h.poll(mapping{})
				h.wantPaid(0, ids...)
				if took := time.Since(began); took < c.least || took > c.most {
					t.Errorf("got all refunds after %v, want between %v and %v", took, c.least, c.most)
				}
			})
		})
	}
}

func TestHighMaxReceiveCountShortensBackoffInStoreOutage(t *testing.T) {
	t.Parallel()
	for receives, most := range map[string]time.Duration{"100": 70 * time.Minute, "6": 3 * time.Hour} {
		inBubble(t, "refunds", func(t *testing.T, h *harness) {
			h.allowReceives(receives)
			began := time.Now()
			h.breakTable(awstest.FailBefore("", 500, "InternalServerError"), func() bool {
				return time.Since(began) < time.Hour
			})
			h.send("a")
			h.poll(mapping{})
			h.wantPaid(0, "a")
			if took := time.Since(began); took > most {
				t.Errorf("%s receives: got the refund after %v, want at most %v", receives, took, most)
			}
		})
	}
}

// leaveUnknown simulates a function in another reconcile group that pays the refund "a" but never records the outcome.
// The refund's message is deleted.
func (h *harness) leaveUnknown(source string) {
	h.change = func(c *consumer.Config) { c.Dedupe.ReconcileGroup = source }
	h.payAndCrash(h.config().Store, "a")
	h.change = func(*consumer.Config) {}
}

func TestAScheduledRunLooksUpOnlyItsOwnReconcileGroup(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.leaveUnknown("the other queue")
		reconcileOnce := func(want store.State, lookups int32) {
			t.Helper()
			err := h.invoke(onlambda.Reconcile(h.config()), schedule)
			if got, asked := h.state("a"), h.lookups.Load(); err != nil || got != want || asked != lookups {
				t.Errorf("got %v after %d lookups (%v), want %v after %d", got, asked, err, want, lookups)
			}
		}
		reconcileOnce(store.StateUnknown, 0)
		h.change = func(c *consumer.Config) { c.Dedupe.ReconcileGroup = "the other queue" }
		<-time.After(time.Hour)
		reconcileOnce(store.StateCompleted, 1)
	})
}

func TestOnlyMatchingRequestReconcilesRecordFromAnotherGroup(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.leaveUnknown("the other queue")
		reusedKey := &awssqs.SendMessageInput{QueueUrl: &h.url, MessageBody: new(`{"id":"a","cents":1}`)}
		must(h.client.SendMessage(t.Context(), reusedKey))
		h.poll(mapping{})
		if asked := h.lookups.Load(); asked != 0 {
			t.Errorf("got %d lookups for a message that reuses the key, want none", asked)
		}

		h.send("a")
		h.poll(mapping{})
		h.wantPaid(1, "a")
		if got := h.state("a"); got != store.StateCompleted {
			t.Errorf("got %v, want completed", got)
		}
	})
}
