package canary_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/canary"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/canarymsg"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

var (
	await    = workertest.AwaitCanary
	newCheck = workertest.NewCanaryMessage
)

type harness struct{ *workertest.Harness }

// inBubble runs a test with a harness in a synctest bubble, which ends only when no goroutine is left.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &harness{workertest.NewHarness(t)}) })
}

// checkMessage is what the application sends.
func checkMessage(check *canary.Check) queue.Message {
	return queue.Message{ID: "check", Attributes: check.Attributes(), Body: check.Body(), SentAt: time.Now()}
}

// A canary message reports what happened to the key, the tenant and the time. It does not run the handler.
func TestCanaryTellsWhatArrived(t *testing.T) {
	const equal, missing, changed = canarymsg.Equal, canarymsg.Missing, canarymsg.Changed
	strip := func(names ...string) func(*queue.Message) {
		return func(m *queue.Message) {
			m.Attributes = slices.DeleteFunc(m.Attributes, func(a queue.Attribute) bool {
				return slices.Contains(names, a.Name)
			})
		}
	}
	edit := func(f func(*queue.Attribute)) func(*queue.Message) {
		return func(m *queue.Message) {
			for i := range m.Attributes {
				f(&m.Attributes[i])
			}
		}
	}
	for _, c := range []struct {
		name              string
		bridge            func(*queue.Message)
		cfg               func(*consumer.Config)
		key, tenant, time canarymsg.FieldStatus
	}{
		{"nothing", func(*queue.Message) {}, nil, equal, equal, equal},
		{
			"other case of names", edit(func(a *queue.Attribute) { a.Name = strings.ToUpper(a.Name) }),
			nil, equal, equal, equal,
		},
		{"all stripped", workertest.AttributeReplacer(), nil, missing, missing, missing},
		{"key stripped", strip(queue.DefaultKeyAttribute), nil, missing, equal, equal},
		{"tenant stripped", strip("Tenant"), nil, equal, missing, equal},
		{"time stripped", strip(queue.DefaultCreatedAtAttribute), nil, equal, equal, missing},
		{
			"values quoted", edit(func(a *queue.Attribute) { a.Value = fmt.Appendf(nil, "%q", a.Value) }),
			nil, changed, changed, changed,
		},
		{"declared binary", edit(func(a *queue.Attribute) { a.Binary = true }), nil, changed, changed, changed},
		{"names changed", edit(func(a *queue.Attribute) { a.Name = "X-" + a.Name }), nil, missing, missing, missing},
		{
			"old name",
			edit(func(a *queue.Attribute) { a.Name = strings.Replace(a.Name, "Idempotency", "X-Idempotency", 1) }),
			func(c *consumer.Config) { c.Key = consumer.KeyAttribute("Idempotency-Key", "X-Idempotency-Key") },
			equal, equal, equal,
		},
		{
			"message id as key", func(*queue.Message) {},
			func(c *consumer.Config) { c.Key = consumer.MessageIDAsKey() }, canarymsg.Ignored, equal, equal,
		},
		{
			"fixed tenant", func(*queue.Message) {},
			func(c *consumer.Config) { c.Tenant = consumer.FixedTenant("acme") }, equal, canarymsg.Ignored, equal,
		},
		{"body written anew", func(m *queue.Message) {
			var v map[string]any
			if err := json.Unmarshal(m.Body, &v); err != nil {
				panic(err)
			}
			m.Body, _ = json.MarshalIndent(v, "", "\t") // sorted names, other white space
		}, nil, equal, equal, equal},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				log := &basetest.SyncBuffer{}
				h.Config.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
				h.Config.Tenant = consumer.TenantAttribute("Tenant")
				if c.cfg != nil {
					c.cfg(&h.Config)
				}
				check := newCheck(t, "acme")
				m := checkMessage(check)
				c.bridge(&m)
				h.Queue.Send(m)
				w := h.StartWorker()
				a, err := await(t, check, h.Store)
				w.Stop()
				if err != nil {
					t.Fatal(err)
				}
				if a.Key.State != c.key || a.Tenant.State != c.tenant || a.CreatedAt.State != c.time {
					t.Errorf("got key %+v, tenant %+v, time %+v; want %s, %s, %s",
						a.Key, a.Tenant, a.CreatedAt, c.key, c.tenant, c.time)
				}
				want := c.key == equal && c.tenant == equal && c.time == equal
				if a.OK() != want || strings.Contains(a.String(), "not all arrived") == want {
					t.Errorf("OK is %v, want %v:\n%s", a.OK(), want, a)
				}
				if a.Operation != workertest.Operation || len(a.Attributes) != len(m.Attributes) ||
					a.ReceiveCount != 1 || a.SentAt.IsZero() {
					t.Errorf("arrival %+v, want the operation, the names of attributes and the broker's word", a)
				}
				h.WantNoHandlerRuns()
				h.WantQueueEmpty()
				e := h.FirstEvent("check")
				if !e.Canary || e.Disposition != queue.Acked {
					t.Errorf("got %+v, want a canary message that was acked", e)
				}
				if n := w.Counts(); n.Canaries != 1 || n.Invalid[deadletter.MissingKey] != 0 || n.Ran != 0 {
					t.Errorf("counts %+v, want one canary message and nothing else", n)
				}
				for _, secret := range m.Attributes {
					if strings.Contains(strings.ToLower(secret.Name), "operation-name") { // The report begins with it.
						continue
					}
					if strings.Contains(log.String()+a.String(), string(secret.Value)) {
						t.Errorf("the value of %s is told:\n%s%s", secret.Name, log, a)
					}
				}
			})
		})
	}
}

// Another delivery of it is acked, and the first result stands.
func TestCanaryIsHandledOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		check := newCheck(t, "")
		again := checkMessage(check)
		again.ID, again.Attributes = "again", nil
		w := h.StartWorker()
		h.Queue.Send(checkMessage(check))
		workertest.AdvanceFakeTime(time.Second)
		h.Queue.Send(again)
		workertest.AdvanceFakeTime(time.Second)
		w.Stop()
		h.WantQueueEmpty()
		if a, err := await(t, check, h.Store); err != nil || !a.OK() || a.Tenant.State != canarymsg.Unused {
			t.Errorf("got %v and %v, want the first result", a, err)
		}
	})
}

// A store that is out for a while delays the result; the message is kept meanwhile.
func TestCanaryWaitsForTheStore(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.FailAllCalls(workertest.ErrInjected)
		check := newCheck(t, "")
		h.Queue.Send(checkMessage(check))
		w := h.StartWorker()
		workertest.AdvanceFakeTime(20 * time.Second)
		h.WantNoHandlerRuns()
		h.Store.SetHooks(nil, nil)
		workertest.AdvanceFakeTime(2 * time.Minute)
		if a, err := await(t, check, h.Store); err != nil || !a.OK() {
			t.Errorf("got %v and %v, want the result after the outage", a, err)
		}
		workertest.AdvanceFakeTime(time.Minute)
		w.Stop()
		h.WantQueueEmpty()
	})
}

// A tenant that the worker asks for and the check does not send is told as that.
func TestCanaryWithoutTheTenantThatIsAskedFor(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		check := newCheck(t, "")
		h.Queue.Send(checkMessage(check))
		w := h.StartWorker()
		a, err := await(t, check, h.Store)
		w.Stop()
		if err != nil || a.Tenant.State != canarymsg.Missing || !strings.Contains(a.String(), "TenantAttribute") {
			t.Errorf("got %v and %v, want what to set", a, err)
		}
	})
}

// Where no worker responds, the error says where to look, and a later try may succeed.
func TestCanarySaysWhereToLook(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		check := newCheck(t, "")
		_, err := await(t, check, h.Store)
		if !errors.Is(err, canary.ErrNotArrived) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want not arrived in time", err)
		}
		for _, want := range []string{
			`"pay"`, "1m0s", "dead letters", "filter policies", "workers of this operation run", "this store",
		} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("the error does not say %q: %v", want, err)
			}
		}
		if n := h.Store.TotalCalls(); n < 20 || n > 60 {
			t.Errorf("the store was asked %d times in a minute, want a back-off to two seconds", n)
		}
		h.Store.FailAllCalls(workertest.ErrInjected)
		if _, err := await(t, check, h.Store); !errors.Is(err, workertest.ErrInjected) ||
			!errors.Is(err, canary.ErrNotArrived) {
			t.Errorf("got %v, want the store's own error in it", err)
		}
		h.Store.FailAllCalls(dedupe.ErrMisconfigured)
		_, err = await(t, check, h.Store)
		if !errors.Is(err, dedupe.ErrMisconfigured) || errors.Is(err, canary.ErrNotArrived) {
			t.Errorf("got %v, want it to end at once with what only an operator can fix", err)
		}
		h.Store.SetHooks(nil, nil)
		h.Queue.Send(checkMessage(check))
		w := h.StartWorker()
		if a, err := await(t, check, h.Store); err != nil || !a.OK() {
			t.Errorf("got %v and %v, want the result", a, err)
		}
		w.Stop()
	})
}

// A worker that received the check but could not respond is distinguished from a missing worker.
func TestCanaryTellsOfAResultOnItsWay(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.SetHooks(func(call, _ string, _ store.Record) error {
			if call == "swap completed" {
				return workertest.ErrInjected
			}
			return nil
		}, nil)
		check := newCheck(t, "")
		h.Queue.Send(checkMessage(check))
		w := h.StartWorker()
		_, err := await(t, check, h.Store)
		if !errors.Is(err, canary.ErrNotArrived) || !strings.Contains(err.Error(), "the message arrived") {
			t.Errorf("got %v, want that it arrived", err)
		}
		h.Store.SetHooks(nil, nil)
		if a, err := await(t, check, h.Store); err != nil || !a.OK() {
			t.Errorf("got %v and %v, want the result", a, err)
		}
		w.Stop()
		h.WantQueueEmpty()
	})
}

// Only the strict form is a check: what an application sends is never swallowed.
func TestCanarySwallowsNothingElse(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		form := string(newCheck(t, "").Body())
		for i, body := range []string{
			`{"amount":1,"claimonce-canary":"AAAAAAAAAAAAAAAAAAAAAA"}`,
			`{"claimonce-canary":"AAAAAAAAAAAAAAAAAAAAAA"}`,
			`{"claimonce-canary":"AAAAAAAAAAAAAAAAAAAAAA","amount":1}`,
			strings.Replace(form, `"tenant":""`, `"tenant":1`, 1),
			strings.Replace(form, `"tenant":""`, `"tenant":"","other":"1"`, 1),
			strings.Replace(form, `"tenant":""`, `"other":""`, 1),
			strings.Replace(form, `"operation":"pay"`, `"operation":""`, 1),
			strings.Replace(form, `"created-at":"2`, `"created-at":"x2`, 1),
			strings.Replace(form, `canary":"`, `canary":"A`, 1),
			strings.Replace(form, `"claimonce-canary"`, `"claimonce-canaries"`, 1),
		} {
			if body == form {
				t.Fatalf("body %d is a check's", i)
			}
			h.Queue.Send(workertest.NewMessage(fmt.Sprint("k", i), body))
		}
		h.Config.Handler = consumer.Call(func(context.Context, string, struct{}) (string, error) { return "done", nil })
		w := h.StartWorker()
		workertest.AdvanceFakeTime(time.Second)
		w.Stop()
		if n := w.Counts(); n.Canaries != 0 || n.Ran != 10 {
			t.Errorf("counts %+v, want ten messages run as any other", n)
		}
	})
}

func TestCanaryRejectsWhatCannotBeSent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		operation, tenant, want string
	}{
		{"", "", "operation"},
		{"pay", strings.Repeat("t", 129), "tenant"},
	} {
		if _, err := canary.New(c.operation, c.tenant); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q %q: got %v, want an error that names %s", c.operation, c.tenant, err, c.want)
		}
	}
	a, b := newCheck(t, ""), newCheck(t, "")
	if string(a.Body()) == string(b.Body()) {
		t.Error("two checks have one body")
	}
}

func TestCanaryMissesTheOperationsNameOnlyIfTheWorkerNeedsIt(t *testing.T) {
	nothing := consumer.Job(func(context.Context, any) error { return nil })
	routed := func(key consumer.KeySource, types ...string) func(*consumer.Config) {
		return func(c *consumer.Config) {
			c.RoutingKey = key
			c.Routes = []consumer.Route{
				{Operation: "mail", Types: types, Handler: nothing, Recovery: c.Recovery},
				{Operation: workertest.Operation, Handler: nothing, Recovery: c.Recovery},
			}
			var none consumer.Config
			c.Operation, c.Handler, c.Recovery = "", none.Handler, none.Recovery
		}
	}
	for name, c := range map[string]struct {
		change func(*consumer.Config)
		ok     bool
		says   string
	}{
		"no routes":      {func(*consumer.Config) {}, true, "once it has a second operation"},
		"routes":         {routed(consumer.KeySource{}), false, "rejected as operation_unknown"},
		"an untyped one": {routed(consumer.KeySource{}, ""), false, `every message runs as "mail"`},
		"a RoutingKey":   {routed(consumer.KeyField("/type")), true, `serves: ["mail" "pay"]`},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				cfg := consumer.Config{
					Operation: workertest.Operation, Handler: nothing, Recovery: dedupe.AtMostOnce(),
					Source: h.Queue, Store: h.Store, Logger: slog.New(slog.DiscardHandler),
				}
				c.change(&cfg)
				worker, err := consumer.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				check := newCheck(t, "")
				m := checkMessage(check)
				m.Attributes = slices.DeleteFunc(m.Attributes, func(a queue.Attribute) bool {
					return a.Name == queue.DefaultOperationAttribute
				})
				h.Queue.Send(m)
				w := workertest.StartWorker(t, worker)
				a, err := await(t, check, h.Store)
				w.Stop()
				if err != nil || a.OK() != c.ok || !strings.Contains(a.String(), c.says) {
					t.Errorf("got %v and %v, want OK to be %v, and %q", a, err, c.ok, c.says)
				}
			})
		})
	}
}
