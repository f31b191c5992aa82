package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A namedSource wraps a source and overrides its name.
type namedSource struct {
	queue.Source

	name string
}

func (s namedSource) Describe() queue.Capabilities {
	caps := s.Source.Describe()
	caps.Name = s.name
	return caps
}

// refunder returns the configuration of a worker that sends both its refunds and its lookups to b. It has no
// MaxSearchLag, which would hide a lookup at the wrong bank for an hour.
func refunder(q *memqueue.Queue, name string, b *fakeBank) consumer.Config {
	return consumer.Config{
		Source:  namedSource{q.Source(), name},
		Handler: refundCall(b.withReference), Recovery: reconcile.Lookup(2*time.Minute, b.lookup).WithMaxSearchLag(0),
	}
}

func TestWorkerDoesNotResolveRecordsOfOtherQueueOrTenant(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"two queues", "two fixed tenants"} {
		withDeployEnv(t, func(t *testing.T, s *deployEnv) {
			const refunds = 20
			s.bank.after = failEffect("refund", context.DeadlineExceeded)
			cards := refunder(s.queue, "cards", s.bank)
			wallets := refunder(memqueue.New(memqueue.Config{}), "wallets", &fakeBank{})
			if layout == "two fixed tenants" {
				wallets = refunder(memqueue.New(memqueue.Config{}), "cards", &fakeBank{})
				cards.Tenant, wallets.Tenant = consumer.FixedTenant("acme"), consumer.FixedTenant("globex")
			}
			for i := range refunds {
				sendTo(s.queue, fmt.Sprint("r-", i), `{}`)
			}
			s.runFor(time.Second, cards)
			s.runFor(30*time.Minute, wallets)
			cards.Source = namedSource{s.queue.Source(), "cards"}
			s.runFor(time.Hour, cards)
			if got := strings.Count(s.bank.effects(), "refund"); got != refunds || s.queue.Len() != 0 {
				t.Errorf("%s: got %d payments and %d messages left, want %d and none",
					layout, got, s.queue.Len(), refunds)
			}
		})
	}
}

func TestReusedKeyDoesNotTriggerLookup(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.send()
		interruptions["lost response"](s, refunder(s.queue, "cards", s.bank))
		time.Sleep(time.Hour)
		other := memqueue.New(memqueue.Config{})
		sendTo(other, refundKey.ID, `{"items":["another request"]}`)
		s.runFor(time.Hour, refunder(other, "wallets", &fakeBank{}))
		if rec := s.record(); rec.Reconcile.Attempts != 0 || !rec.AwaitsLookup() {
			t.Errorf("got %s after %d lookups, want it unknown and never looked up",
				rec.State, rec.Reconcile.Attempts)
		}
	})
}

func TestRedeliveryResolvesRecordAfterQueueRename(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.send()
		interruptions["lost response"](s, refunder(s.queue, "refunds", s.bank))
		s.runFor(10*time.Minute, refunder(s.queue, "refunds-v2", s.bank))
		s.want("refund", "completed")
	})
}

func TestRecordInOtherReconcileGroupEventuallyNeedsOperator(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.send()
		interruptions["lost response"](s, refunder(s.queue, "refunds", s.bank))
		var log strings.Builder
		renamed := refunder(memqueue.New(memqueue.Config{}), "refunds-v2", s.bank)
		renamed.Logger = slog.New(slog.NewTextHandler(&log, nil))
		c, stop := s.start(renamed)
		for needsOperator := range 2 {
			time.Sleep(45 * time.Minute)
			if got := c.Health().Backlog; got.NeedsAttention != 1 || got.NeedsOperator != needsOperator {
				t.Errorf("got %+v, want NeedsAttention = 1 and NeedsOperator = %d", got, needsOperator)
			}
		}
		stop()
		if got := strings.Count(log.String(), "reconcile_group=refunds\n"); got != 1 ||
			s.record().Recovery.ReconcileGroup != "refunds" {
			t.Errorf("got reconcile group %q and log %q, want the group refunds, logged once",
				s.record().Recovery.ReconcileGroup, &log)
		}

		renamed = refunder(memqueue.New(memqueue.Config{}), "refunds-v2", s.bank)
		renamed.Dedupe.ReconcileGroup = "refunds"
		s.runFor(5*time.Minute, renamed)
		s.want("refund", "completed")
	})
}

func TestHandleBatchLooksUpUnknownOutcome(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.send()
		interruptions["lost response"](s, refunder(s.queue, "refunds", s.bank))
		time.Sleep(time.Hour)
		cfg := refunder(s.queue, "refunds", s.bank)
		cfg.Operation, cfg.Store, cfg.Logger = refundKey.Operation, s.records, slog.New(slog.DiscardHandler)
		c, err := consumer.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cfg.Source.Close(t.Context()) }()
		messages, err := cfg.Source.Receive(t.Context(), 1)
		if err == nil {
			_, err = c.HandleBatch(t.Context(), messages)
		}
		if err != nil {
			t.Fatal(err)
		}
		s.want("refund", "completed")
	})
}

func TestLookupsNeedASourceWithAName(t *testing.T) {
	t.Parallel()
	cfg := refunder(memqueue.New(memqueue.Config{}), "", &fakeBank{})
	cfg.Operation, cfg.Store = "refund", memstore.New()
	if _, err := consumer.New(cfg); err == nil ||
		!strings.Contains(err.Error(), "set Dedupe.ReconcileGroup to the queue's name") {
		t.Errorf("got %v, want an error that asks for a name", err)
	}
	cfg.Dedupe.ReconcileGroup = "refunds"
	if _, err := consumer.New(cfg); err != nil {
		t.Errorf("with Dedupe.ReconcileGroup: got %v, want a consumer", err)
	}
}

// A worker for the record's own source will resolve it shortly, so no operator should be alerted.
func TestAbandonedRunFromOtherSourceEmitsNoAttentionEvent(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.send()
		s.crash("refund", refunder(s.queue, "refunds", s.bank))
		time.Sleep(time.Hour)
		client, err := dedupe.NewClient(s.records,
			dedupe.Config{ReconcileGroup: "tips", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		reconciler, err := reconcile.New(client, "refund", lookupAll(s.bank), reconcile.Config{
			Observe: func(_ context.Context, e reconcile.Event) {
				if e.Kind == reconcile.KindNeedsAttention {
					t.Error("got KindNeedsAttention, want the record left to its own source's worker")
				}
			},
		})
		if err == nil {
			err = reconciler.RunOnce(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		s.want("refund", "listed")
	})
}

type (
	byValue   struct{ Account string }
	byPointer struct{ Account string }
)

func (v byValue) Labels() map[string]string { return map[string]string{"account": v.Account} }

func (p *byPointer) Labels() map[string]string { return map[string]string{"account": p.Account} }

// handlerOf returns a handler that decodes the body as T and then calls the harness's handler.
func handlerOf[T any](h *harness) consumer.Handler {
	return consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ T) (string, error) {
		return h.CountAndHandle(ctx, op, order{})
	})
}

func TestLabelsArePassedToLookupAndKeptAfterCompletion(t *testing.T) {
	t.Parallel()
	for name, handler := range map[string]func(*harness) consumer.Handler{
		"value receiver":                 handlerOf[byValue],
		"pointer receiver":               handlerOf[byPointer],
		"value receiver, pointer body":   handlerOf[*byValue],
		"pointer receiver, pointer body": handlerOf[*byPointer],
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, h *harness) {
				var got string
				h.UseLookup(func(_ context.Context, q reconcile.Query) (string, bool, error) {
					got = q.Label("account")
					return "found", true, nil
				})
				h.Handle = workertest.SingleStepHandler(workertest.HandlerFailingWith(errPlain))
				h.Queue.Send(message("k", `{"Account":"DE-42"}`))
				h.runFor(time.Hour, handler(h))
				h.WantState("k", store.StateCompleted)
				if left := h.Store.PeekRecord(keyOf("k")).Labels; got != "DE-42" || left["account"] != "DE-42" {
					t.Errorf("the lookup function got %q and the record has labels %v; want DE-42 in both", got, left)
				}
			})
		})
	}
}

func TestNullBodyHasNoLabels(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Queue.Send(message("k", `null`))
		h.runFor(time.Minute, handlerOf[*byValue](h))
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
	})
}

func TestArbitraryLabelTextDoesNotBlockPayment(t *testing.T) {
	t.Parallel()
	for _, name := range []string{`\u06af\u0644\u200c\u0647\u0627`, `a\u0000\n\u00ad`, strings.Repeat("7", 5000)} {
		inBubble(t, func(_ *testing.T, h *harness) {
			h.Queue.Send(message("k", `{"Account":"`+name+`"}`))
			h.runFor(time.Minute, handlerOf[byValue](h))
			h.WantState("k", store.StateCompleted)
			h.WantRuns("k", 1)
		})
	}
}

func TestLookupResultIsIgnoredIfLabelWasTruncated(t *testing.T) {
	t.Parallel()
	for _, found := range []bool{true, false} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.UseLookup(func(_ context.Context, q reconcile.Query) (string, bool, error) {
				if got := q.Label("account"); got != "" {
					t.Errorf("the lookup function got a truncated label: %q", got)
				}
				return "another", found, nil
			})
			h.Handle = workertest.SingleStepHandler(workertest.HandlerFailingWith(errPlain))
			h.Queue.Send(message("k", `{"Account":"`+strings.Repeat("7", 300)+`"}`))
			h.runFor(time.Hour, handlerOf[byValue](h))
			h.WantState("k", store.StateUnknown)
			h.WantRuns("k", 1)
		})
	}
}

type withLabels map[string]string

func (l withLabels) Labels() map[string]string { return l }

// Customer-supplied text can use up the space for labels, leaving no room even for the name of the label that the
// lookup function needs.
func TestLookupResultIsIgnoredIfLabelWasDropped(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.UseLookup(func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return "another", q.Label("account") == "", nil // An unfiltered search finds someone else's payment.
		})
		h.Handle = workertest.SingleStepHandler(workertest.HandlerFailingWith(errPlain))
		text := strings.Repeat("7", 122)
		h.Queue.Send(message("k", `{"note":"`+text+`","payee":"`+text+`","account":"`+text+`"}`))
		h.runFor(time.Hour, handlerOf[withLabels](h))
		h.WantState("k", store.StateUnknown)
		h.WantRuns("k", 1)
	})
}
