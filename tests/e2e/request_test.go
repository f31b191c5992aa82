package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// For each record state, a new worker receives two messages with the record's key: a true duplicate and one with a
// different payload. It must report only the latter as key reuse, whichever arrives first.
// Reported elsewhere: a reused key got another request's result.
// https://github.com/aws-powertools/powertools-lambda-typescript/issues/1499
func TestKeyReuseIsDeadLetteredAndLeavesRecordUnchanged(t *testing.T) {
	same, other := `{"amount":1}`, `{"amount":2}`
	for _, c := range []struct {
		name   string
		state  store.State
		handle func(context.Context, *dedupe.Operation, order) (string, error)
	}{
		{"in progress elsewhere", store.StateInProgress, nil},
		{"completed", store.StateCompleted, nil},
		{"failed", store.StateFailed, func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.Permanent(errors.New("declined"))
		}},
		{"retryable", store.StateRetryable, func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.RetryAfter(errPlain, time.Hour)
		}},
	} {
		for _, bodies := range [][]string{{same, other}, {other, same}} {
			if c.state == store.StateRetryable {
				bodies = []string{other} // Omit the true duplicate, which would be allowed to run again.
			}
			t.Run(fmt.Sprintf("%s, then %s", c.name, bodies[0]), func(t *testing.T) {
				withAWS(t, func(t *testing.T, h *harness) {
					if c.handle != nil {
						h.Handle = c.handle
					}
					var keyReuses atomic.Int32
					h.Config.Dedupe.Observe = func(_ context.Context, tr dedupe.Transition) {
						if tr.Outcome == outcome.KeyReuse {
							keyReuses.Add(1)
						}
					}
					runs := 1
					if c.state == store.StateInProgress {
						claimAndCrash(t, h, "k")
						runs = 0
					} else {
						h.aws.sendKeyed("k", same)
						h.RunWorkerFor(5 * time.Second)
					}
					before := h.aws.wantState(keyOf("k"), c.state)
					w := h.StartWorker() // a new worker, with no in-memory state
					for _, b := range bodies {
						h.aws.sendKeyed("k", b)
						// A message that arrives during a duplicate's rechecks would be requeued along with it.
						elapse(10 * time.Second)
					}
					after := h.aws.record(keyOf("k"))
					if after.Fingerprint != before.Fingerprint ||
						after.State != before.State || after.Retry.Attempt != before.Retry.Attempt {
						t.Errorf("the record was changed from %+v to %+v", before, after)
					}
					h.aws.wantDead(deadletter.KeyReuse, other)
					h.WantRuns("k", runs)
					if n := keyReuses.Load(); n != 1 {
						t.Errorf("%d key reuses observed, want 1", n)
					}
					w.Stop()
				})
			})
		}
	}
}

// Fields that change on each retry count as key reuse, unless they are declared volatile.
// Reported elsewhere: a timestamp in the body made each retry a new request.
// https://github.com/oxen-io/oxen-storage-server/issues/465
func TestChangesToVolatileFieldsAreNotKeyReuse(t *testing.T) {
	first := `{"amount":1,"sent_at":"10:00","trace":{"id":"a"},"items":[{"id":1,"updated":1},{"id":2,"updated":2}]}`
	retry := `{"amount":1,"sent_at":"10:05","trace":{"id":"b"},"items":[{"id":1,"updated":7},{"id":2,"updated":8}]}`
	changed := `{"amount":1,"sent_at":"10:00","trace":{"id":"a"},"items":[{"id":1,"updated":1},{"id":3,"updated":2}]}`
	volatile := []string{"/sent_at", "/trace/id", "/items/*/updated", "/no/such/path"}
	for _, c := range []struct {
		name     string
		volatile []string
		second   string
		replayed bool
	}{
		{"no volatile fields", nil, retry, false},
		{"only volatile fields changed", volatile, retry, true},
		{"non-volatile field changed", volatile, changed, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.Dedupe.Fingerprint.Volatile = c.volatile
				h.aws.sendKeyed("k", first)
				w := h.StartWorker()
				elapse(time.Second)
				id := h.aws.sendKeyed("k", c.second)
				elapse(time.Second)
				w.Stop()
				h.WantRuns("k", 1)
				if e := h.FirstEvent(id); e.Skipped != c.replayed {
					t.Errorf("got %+v, want replayed %v", e, c.replayed)
				}
				if !c.replayed {
					h.aws.wantDead(deadletter.KeyReuse, c.second)
				}
			})
		})
	}
}

func TestBodyWithOnlyVolatileFieldsIsRejected(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Dedupe.Fingerprint.Volatile = []string{"/amount"}
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(time.Second)
		h.WantRuns("k", 0)
		h.aws.wantDead(deadletter.MalformedBody, `{"amount":1}`)
	})
}

// A corrected message that reuses the original key is dead-lettered rather than silently dropped. After an operator
// terminates the old key and the correction is resent with a new one, only the correction runs.
// Reported elsewhere: a corrected message with the old key was silently dropped.
// https://github.com/ChronoAIProject/fkst-packages/issues/383
func TestCorrectedMessageRequiresNewKey(t *testing.T) {
	bad, fixed := `{"amount":0}`, `{"amount":5}`
	for state, handlerErr := range map[store.State]error{
		store.StateRetryable: dedupe.NotCommitted(errors.New("no amount")),
		store.StateFailed:    dedupe.Permanent(errors.New("no amount")),
	} {
		t.Run(state.String(), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.Dedupe.MaxAttempts = 1
				h.Handle = func(_ context.Context, _ *dedupe.Operation, o order) (string, error) {
					if o.Amount == 0 {
						return "", handlerErr
					}
					return fmt.Sprint("paid ", o.Amount), nil
				}
				w := h.StartWorker()
				h.aws.sendKeyed("k", bad)
				elapse(time.Second)
				h.aws.wantState(keyOf("k"), state)
				h.aws.sendKeyed("k", fixed)
				elapse(time.Second)
				h.aws.wantDead(deadletter.KeyReuse, fixed)

				dedupetest.TerminateAsOperator(t, w.Dedupe(), keyOf("k"))
				late := h.aws.sendKeyed("k", bad)
				h.aws.sendKeyed("k-2", fixed)
				h.aws.sendKeyed("k-2", fixed)
				elapse(time.Minute)
				w.Stop()
				if got := h.FirstEvent(late).Reason; got != deadletter.Terminated {
					t.Errorf("a late copy of the old request: got the reason %q, want %s", got, deadletter.Terminated)
				}
				h.WantRuns("k", 1)
				h.WantRuns("k-2", 1)
				rec := h.aws.wantState(keyOf("k-2"), store.StateCompleted)
				if rec.Result == nil || string(rec.Result.Body) != `"paid 5"` {
					t.Errorf("record %+v, want the corrected result", rec)
				}
			})
		})
	}
}

// Messages without a usable key are not treated as duplicates of each other. Each is dead-lettered separately.
// Reported elsewhere: messages without a key shared one record, and got the first one's result.
// https://github.com/aws-powertools/powertools-lambda-typescript/issues/1501
func TestMessagesWithoutKeyAreDeadLetteredSeparately(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		for i := range 3 {
			h.aws.send(fmt.Sprintf(`{"amount":%d}`, i), nil)
		}
		// An empty key cannot be tested, because SQS itself rejects empty attribute values.
		h.aws.send(`{"amount":10}`, map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute: {DataType: aws.String("Binary"), BinaryValue: []byte("k")},
		})
		h.RunWorkerFor(5 * time.Second)
		if ids := h.IDsInRunOrder(); len(ids) != 0 {
			t.Errorf("ran %q, want nothing", ids)
		}
		for i := range 3 {
			h.aws.wantDead(deadletter.MissingKey, fmt.Sprintf(`{"amount":%d}`, i))
		}
		h.aws.wantDead(deadletter.MalformedKey, `{"amount":10}`)
		if n := h.aws.server.CallCount("PutItem"); n != 0 {
			t.Errorf("%d writes to the table, want none", n)
		}
		if got := h.aws.left(); len(got) != 0 {
			t.Errorf("%d messages left, want all of them dead-lettered", len(got))
		}
	})
}

// Keys that are blank, padded or quoted, or that contain unsafe characters, are rejected. They never touch the record
// of the valid key that they resemble.
// Reported elsewhere: blank and padded keys were accepted. https://github.com/josipmusa/idempotency4j/issues/20
func TestMalformedKeysAreDeadLettered(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		blank := []string{" ", "\t", "\n", "\u00a0", "\u200b"}
		bad := []string{
			" abc", "abc ", "\u00a0abc", `"abc"`, "'abc'", "abc\nlevel=ERROR msg=forged",
			"abc\u200b", "a\u202ebc",
		}
		for i, k := range append(append([]string{}, blank...), bad...) {
			h.aws.sendKeyed(k, fmt.Sprintf(`{"amount":%d}`, i))
		}
		h.aws.sendKeyed("abc", `{"amount":99}`)
		h.RunWorkerFor(time.Minute)
		if ids := h.IDsInRunOrder(); len(ids) != 1 || ids[0] != "abc" {
			t.Errorf("ran %q, want abc only", ids)
		}
		for i := range blank {
			h.aws.wantDead(deadletter.MissingKey, fmt.Sprintf(`{"amount":%d}`, i))
		}
		for i, k := range bad {
			m := h.aws.wantDead(deadletter.MalformedKey, fmt.Sprintf(`{"amount":%d}`, len(blank)+i))
			for name, v := range m.Attributes {
				if name != queue.DefaultKeyAttribute && strings.Contains(v, k) {
					t.Errorf("attribute %s contains the raw key %q: %q", name, k, v)
				}
			}
		}
	})
}

func TestPrintableKeysAreNotNormalized(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		keys := []string{
			"abc", "ABC", "abc#1", "abc%231", "abc;1", "../abc", "a b", "a  b", `a"b`, "é", "e\u0301",
			strings.Repeat("\U0001F600", 255),
		}
		for _, k := range slices.Concat(keys, keys) {
			h.aws.sendKeyed(k, `{"amount":1}`)
		}
		h.RunWorkerFor(time.Minute)
		for _, k := range keys {
			h.WantRuns(k, 1)
		}
	})
}

// Tenants never see each other's records; a message without a tenant is rejected.
// Reported elsewhere: one tenant received another's stored result. https://github.com/kortix-ai/suna/pull/5267
func TestTenantsDoNotShareRecords(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		var mu sync.Mutex
		results := map[string]int{}
		h.Handle = func(_ context.Context, op *dedupe.Operation, o order) (string, error) {
			mu.Lock()
			results[op.Key().Tenant]++
			mu.Unlock()
			return fmt.Sprint("secret of ", op.Key().Tenant, o.Amount), nil
		}
		w := h.StartWorker()
		h.aws.sendKeyed("1", `{"amount":1}`, "Tenant", "A")
		elapse(time.Second)
		h.aws.sendKeyed("1", `{"amount":1}`, "Tenant", "B")
		h.aws.sendKeyed("1", `{"amount":2}`, "Tenant", "C")
		h.aws.sendKeyed("1", `{"amount":7}`)
		elapse(5 * time.Second)
		w.Stop()
		for tenant, amount := range map[string]int{"A": 1, "B": 1, "C": 2} {
			if results[tenant] != 1 {
				t.Errorf("the handler ran %d times for tenant %s, want once", results[tenant], tenant)
			}
			rec := h.aws.record(dedupe.Key{Tenant: tenant, Operation: workertest.Operation, ID: "1"})
			want := fmt.Sprintf("%q", fmt.Sprint("secret of ", tenant, amount))
			if rec.Result == nil || string(rec.Result.Body) != want {
				t.Errorf("record of tenant %s has the result %+v, want %s", tenant, rec.Result, want)
			}
		}
		h.aws.wantDead(deadletter.MissingTenant, `{"amount":7}`)
		if got := h.aws.deadLetters(); len(got) != 1 {
			t.Errorf("%d dead letters, want only the one without a tenant", len(got))
		}
	})
}

// The same event goes to two consumers that have separate queues but share a table. Each consumer runs it once, and a
// failure in one does not affect the other.
// Reported elsewhere: an event meant for two consumers ran in only one.
// https://github.com/tiana-code/fincore-engine/pull/203
func TestTwoConsumersHandleSameEventIndependently(t *testing.T) {
	withAWS(t, func(t *testing.T, charge *harness) {
		email := newHarness(t)
		email.Operation = "email"
		email.aws = newCloud(t, charge.aws.server, "mail")
		charge.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.Permanent(errors.New("declined"))
		}
		w1, w2 := charge.StartWorker(), email.StartWorker()
		for range 2 { // The second round sends duplicates.
			charge.aws.sendKeyed("k", `{"amount":1}`)
			email.aws.sendKeyed("k", `{"amount":1}`)
			elapse(5 * time.Second)
		}
		w1.Stop()
		w2.Stop()
		charge.WantRuns("k", 1)
		email.WantRuns("k", 1)
		charge.aws.wantState(keyOf("k"), store.StateFailed)
		email.aws.wantState(dedupe.Key{Operation: "email", ID: "k"}, store.StateCompleted)
		email.aws.wantEmpty()
	})
}

// A republished request has a new message ID but the same key, so it is a duplicate.
// Reported elsewhere: a republished message got a new id and ran again. https://github.com/JasperFx/wolverine/pull/4183
func TestRepublishedMessageIsSkippedAsDuplicate(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		w := h.StartWorker()
		first := h.aws.sendKeyed("k", `{"amount":1}`)
		elapse(time.Second)
		second := h.aws.sendKeyed("k", `{"amount":1}`)
		h.aws.send(`{"amount":3}`, nil)
		elapse(time.Second)
		w.Stop()
		if first == second {
			t.Fatal("the queue assigned the same ID to two messages")
		}
		h.WantRuns("k", 1)
		if e := h.FirstEvent(second); !e.Skipped {
			t.Errorf("got %+v, want a duplicate", e)
		}
		if ids := h.IDsInRunOrder(); len(ids) != 1 {
			t.Errorf("ran %q: a message id must not stand in for a key", ids)
		}
		h.aws.wantDead(deadletter.MissingKey, `{"amount":3}`)
	})
}
