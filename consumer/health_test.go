package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// probe requests path from the consumers' health probes and returns the response's status code and body.
func probe(t *testing.T, path string, consumers ...*consumer.Consumer) string {
	t.Helper()
	response, request := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
	consumer.Probes(consumers...).ServeHTTP(response, request)
	return fmt.Sprint(response.Code, " ", strings.TrimSpace(response.Body.String()))
}

func TestProbesReportStateWithoutErrorText(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		c := h.NewConsumer()
		want := func(live, ready string) {
			t.Helper()
			elapse(70 * time.Second) // Not a multiple of the 15s retry interval, to avoid racing with a retry.
			for path, want := range map[string]string{
				"/livez": live, "/readyz": ready, "/mail/readyz": ready, "/": "404 404 page not found",
			} {
				if got := probe(t, path, c); got != want {
					t.Errorf("%s: got %q, want %q", path, got, want)
				}
			}
		}
		want("200 pay: not receiving", "503 pay: not receiving")
		h.Handle = workertest.HandlerFailingWith(dedupe.Unavailable(errors.New(secretCard)))
		w := workertest.StartWorker(t, c)
		want("200 pay: ok", "200 pay: ok")
		c.Pause()
		want("200 pay: paused", "200 pay: paused")
		c.Resume()
		h.Queue.Send(message("k", `{}`))
		want("200 pay: waiting for the provider", "200 pay: waiting for the provider")
		h.Store.FailAllCalls(errors.New(secretCard))
		want("200 pay: store unreachable", "503 pay: store unreachable")
		h.Store.FailAllCalls(nil)
		w.Stop()
	})
}

func TestSharedProbesFailIfAnyConsumerFails(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		troubled := workertest.NewHarness(t)
		troubled.Operation = "mail"
		troubled.Config.Workers, troubled.Config.Timeout = 1, time.Second
		troubled.Handle = workertest.HandlerHangingFor(time.Hour)
		a, b := h.StartWorker(), troubled.StartWorker()
		want := func(path, want string, first, second *workertest.RunningWorker) {
			t.Helper()
			if got := probe(t, path, first.Consumer, second.Consumer); got != want {
				t.Errorf("%s: got %q, want %q", path, got, want)
			}
		}
		elapse(time.Second)
		want("/readyz", "200 pay: ok\nmail: ok", a, b)
		troubled.Queue.Send(message("k", `{}`))
		elapse(time.Minute)
		want("/livez", "200 pay: ok\nmail: not receiving", a, b)
		want("/readyz", "503 pay: ok\nmail: not receiving", a, b)
		elapse(10 * time.Minute)
		want("/livez", "503 pay: ok\nmail: stalled", a, b)
		want("/livez", "503 mail: stalled\npay: ok", b, a)
		elapse(time.Hour)
		want("/readyz", "200 pay: ok\nmail: ok", a, b)
		a.Stop()
		b.Stop()
	})
}

func TestProbesNeedAConsumer(t *testing.T) {
	t.Parallel()
	for _, consumers := range [][]*consumer.Consumer{nil, {nil}} {
		if safecall.RunInGoroutine(func() { consumer.Probes(consumers...) }) == nil {
			t.Errorf("got a handler for %v, want a panic", consumers)
		}
	}
}

// A hangingWork is the function that the handler runs for the message with key "k".
type hangingWork func(context.Context, *dedupe.Operation) error

// hangingCallbacks returns a setup function for each kind of application callback. Each one makes its callback ignore
// the context and block until release is closed.
func hangingCallbacks(release <-chan struct{}) map[string]func(*harness) hangingWork {
	return map[string]func(*harness) hangingWork{
		"handler": func(h *harness) hangingWork {
			h.Config.Timeout = time.Minute
			return func(context.Context, *dedupe.Operation) error { <-release; return nil }
		},
		"notice": func(*harness) hangingWork {
			return func(context.Context, *dedupe.Operation) error {
				return dedupe.GiveUp(dedupe.Permanent(errBroken), func(context.Context) error { <-release; return nil })
			}
		},
		"sender": func(h *harness) hangingWork {
			h.Config.Dedupe.Sender = outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
				<-release
				return nil
			})
			return func(ctx context.Context, op *dedupe.Operation) error {
				return outbox.Send(ctx, op, dedupe.OutboxMessage{To: "mails", Body: []byte("paid")})
			}
		},
		"lookup function": func(h *harness) hangingWork {
			h.UseLookup(func(context.Context, reconcile.Query) (string, bool, error) {
				<-release
				return "id", true, nil
			})
			return func(ctx context.Context, op *dedupe.Operation) error {
				_, err := dedupe.Step(ctx, op, operation, func(context.Context, string) (string, error) {
					return "", errPlain
				})
				return err
			}
		},
	}
}

// Other messages are still being processed, so only the liveness check can reveal that this one is stuck forever.
func TestCallbackHungForHalfAnHourFailsLiveness(t *testing.T) {
	for name := range hangingCallbacks(nil) {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				release := make(chan struct{})
				ofK := hangingCallbacks(release)[name](r)
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID != "k" {
						return "id", nil
					}
					return "id", ofK(ctx, op)
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.StartWorker()
				defer w.Stop()
				keepBusy := func(minutes int) {
					for range minutes {
						r.Queue.Send(message(time.Now().Format("k150405"), `{"amount":1}`))
						elapse(time.Minute)
					}
				}
				keepBusy(29)
				if h := w.Health(); !h.Live() || h.HungHandlers+int(h.Backlog.HungLookups) != 1 {
					t.Errorf("after 29 minutes: got %+v, want a live worker with one hung call", h)
				}
				keepBusy(11)
				if w.Health().Live() {
					t.Error("after 40 minutes: Live() = true, want false")
				}
				close(release)
				keepBusy(1)
				if h := w.Health(); !h.Live() {
					t.Errorf("after the call returned: got %v, want a live worker", h.Stalled)
				}
			})
		})
	}
}

// sourceWithCheck wraps a source and replaces its Check function.
type sourceWithCheck struct {
	queue.Source

	check func(context.Context) error
}

func (b sourceWithCheck) Describe() queue.Capabilities {
	caps := b.Source.Describe()
	caps.Check = b.check
	return caps
}

func TestSourceCheckIsRetriedAfterTimeout(t *testing.T) {
	inBubble(t, func(_ *testing.T, h *harness) {
		began := time.Now()
		h.Source = sourceWithCheck{h.Queue, func(ctx context.Context) error {
			if time.Since(began) == 0 {
				<-ctx.Done()
			}
			return ctx.Err()
		}}
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(3 * time.Minute)
		h.WantRuns("k", 1)
	})
}

type storeWithCheck struct {
	store.Store

	check func(context.Context) error
}

func (s storeWithCheck) Describe() store.Capabilities { return store.Capabilities{Check: s.check} }

func TestHealthBlamesTheDependencyThatFailsTheStartupCheck(t *testing.T) {
	for _, c := range []struct {
		sourceErr, storeErr error
		want                string
	}{
		{errBroken, nil, "503 pay: source failing"},
		{nil, errBroken, "503 pay: store unreachable"},
		{errBroken, errBroken, "503 pay: store unreachable"},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			recoversAt := time.Now().Add(time.Minute)
			failingWith := func(err error) func(context.Context) error {
				return func(context.Context) error {
					if time.Now().Before(recoversAt) {
						return err
					}
					return nil
				}
			}
			refunds, err := workertest.NewConsumer("pay", sourceWithCheck{h.Queue, failingWith(c.sourceErr)},
				storeWithCheck{h.Store, failingWith(c.storeErr)}, consumer.JSON(h.CountAndHandle),
				consumer.Config{Recovery: dedupe.AtLeastOnce()})
			basetest.Must(t, err)
			w := workertest.StartWorker(t, refunds)
			elapse(30 * time.Second)
			basetest.WantEqual(t, "during the outage", probe(t, "/readyz", refunds), c.want)
			got := refunds.Health()
			if !errors.Is(got.ReceiveErr, c.sourceErr) || !errors.Is(got.StoreErr, c.storeErr) {
				t.Errorf("got %v and %v, want %v and %v", got.ReceiveErr, got.StoreErr, c.sourceErr, c.storeErr)
			}
			elapse(2 * time.Minute)
			basetest.WantEqual(t, "after the outage", probe(t, "/readyz", refunds), "200 pay: ok")
			w.Stop()
		})
	}
}

// hangingStore fails every call. Its reads first block until release is closed, ignoring their context.
type hangingStore struct{ release chan struct{} }

func (hangingStore) Describe() store.Capabilities { return store.Capabilities{} }

func (s hangingStore) Load(context.Context, store.Key) (store.Record, error) {
	<-s.release
	return store.Record{}, errBroken
}

func (hangingStore) CompareAndSwap(context.Context, store.Key, store.Precondition, store.Record) (store.Record, error) {
	return store.Record{}, errBroken
}

func TestCheckOrPingThatIgnoresContextFailsLiveness(t *testing.T) {
	for name, set := range map[string]func(*harness, chan struct{}){
		"check": func(r *harness, release chan struct{}) {
			r.Source = sourceWithCheck{r.Queue, func(context.Context) error { <-release; return nil }}
		},
		"ping": func(r *harness, release chan struct{}) {
			r.Open = func() (queue.Source, store.Store) { return r.Queue, hangingStore{release} }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				release := make(chan struct{})
				set(r, release)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.StartWorker()
				defer w.Stop()
				elapse(6 * time.Minute)
				if w.Health().Live() {
					t.Error("Live() = true, want false")
				}
				close(release)
				synctest.Wait()
				if h := w.Health(); !h.Live() {
					t.Errorf("after the call returned: got %v, want a live worker", h.Stalled)
				}
			})
		})
	}
}

// A corrupt record is not a store outage, even if no other message proves that the store works.
func TestCorruptRecordIsNotAStoreOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Store.SetHooks(func(_, id string, _ store.Record) error {
			if strings.HasPrefix(id, "bad") {
				return store.ErrCorrupt
			}
			return nil
		}, nil)
		r.Queue.Send(message("bad", `{"amount":1}`))
		w := r.StartWorker()
		for minute := range 10 {
			elapse(time.Minute)
			if h := w.Health(); !h.Ready() {
				t.Fatalf("minute %d: got store error %v, want the worker to be ready", minute, h.StoreErr)
			}
		}
		if e := r.FirstEvent("m-bad"); e.Err == nil || r.RunCount("bad") != 0 {
			t.Errorf("got %+v, want an error and no handler runs", e)
		}
		w.Stop()
	})
}

// If another program corrupts a record while its handler is running, the outcome can never be written. The worker must
// free the handler's slot instead of retrying the write forever.
func TestRecordCorruptedDuringRunFreesHandlerSlot(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		corrupt := false
		h.Store.SetHooks(func(_, id string, _ store.Record) error {
			if id == "bad" && corrupt {
				return store.ErrCorrupt
			}
			return nil
		}, nil)
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			corrupt = corrupt || op.Key().ID == "bad"
			return "done", nil
		}
		h.Queue.Send(message("bad", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		h.Queue.Send(message("good", `{"amount":1}`))
		elapse(time.Minute)
		w.Stop()
		h.WantRuns("good", 1)
		if e := h.FirstEvent("m-bad"); e.Disposition != queue.Abandoned || !errors.Is(e.Err, store.ErrCorrupt) {
			t.Errorf("got %+v, want the message abandoned with ErrCorrupt", e)
		}
	})
}

func TestUnusableRecordIsReported(t *testing.T) {
	failWith := func(err error) func(*harness) {
		return func(h *harness) {
			h.Store.SetHooks(func(_, id string, _ store.Record) error {
				if id == "k" {
					return err
				}
				return nil
			}, nil)
		}
	}
	for name, spoil := range map[string]func(*harness){
		"corrupt":                failWith(store.ErrCorrupt),
		"newer schema":           failWith(store.ErrNewerSchema),
		"error for one key only": failWith(errPlain),
		"fingerprint settings changed": func(h *harness) {
			h.Store.Put(h.abandonedRecord("k", store.Rerun, 1))
			h.Config.Dedupe.Fingerprint.Version = "2"
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				var log logBuffer
				h.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
				spoil(h)
				h.Queue.Send(message("k", `{"amount":1}`))
				w := h.StartWorker()
				defer w.Stop()
				for i := range 100 {
					h.Queue.Send(message(fmt.Sprint("good", i), `{"amount":1}`))
					elapse(10 * time.Second)
				}
				if got := strings.Count(log.String(), `WARN msg="a record cannot be used`); got != 1 {
					t.Errorf("got %d warnings, want 1:\n%s", got, log.String())
				}
				if got := w.Health().UnusableRecords; got != 1 {
					t.Errorf("got %d unusable records, want 1", got)
				}
				h.Store.FailAllCalls(nil)
				h.Store.Put(store.Record{Key: keyOf("k")})
				elapse(20 * time.Minute)
				if got := w.Health().UnusableRecords; got != 0 {
					t.Errorf("after the repair: got %d unusable records, want 0", got)
				}
			})
		})
	}
}

// Some providers decline an individual order with a 403, which looks like an outage. The operation must still reach an
// operator, even though SameKey performs no lookups.
func TestOperatorCanTerminateUnavailableOperationToUnblockGroup(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, records := workertest.NewHarness(t), memstore.New()
		h.Open = func() (queue.Source, store.Store) { return h.Queue, records }
		h.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		h.Handle = workertest.SingleStepHandler(func(_ context.Context, op *dedupe.Operation,
			_ workertest.OrderPayload,
		) (string, error) {
			if op.Key().ID == "52" {
				return "", dedupe.Unavailable(workertest.ErrUnclassified)
			}
			return "captured", nil
		})
		h.Queue.Send(workertest.MessagesInGroup("shop", "51", "52", "53")...)
		defer h.StartWorker().Stop()
		client := admin.Client{Dedupe: h.NewConsumer().Dedupe(), AuditSink: &audit.Memory{}}

		workertest.AdvanceFakeTime(4*time.Hour + time.Minute)
		listed, _, err := client.List(t.Context(), admin.Filter{})
		if err != nil || len(listed) != 1 || listed[0].Key.ID != "52" || listed[0].Retry.Attempt != 0 {
			t.Fatalf("List() = %v, %v; want only operation 52, with no attempts counted", listed, err)
		}
		h.WantRuns("53", 0)

		runs := h.RunCount("52")
		workertest.AdvanceFakeTime(time.Hour) // The operator takes a while, and the worker keeps trying.
		if h.RunCount("52") == runs {
			t.Fatal("the operation was not retried while it needed attention")
		}
		by := admin.Actor{Name: "ann", Reason: "the order was canceled"}
		terminate := admin.Decision{Action: admin.ActionTerminate, By: by, Revision: listed[0].Revision}
		if _, err := client.Decide(t.Context(), listed[0], terminate); err != nil {
			t.Fatal(err)
		}
		runs = h.RunCount("52")
		workertest.AdvanceFakeTime(time.Hour)
		h.WantRuns("52", runs)
		h.WantDeadLetter("m-52", deadletter.Terminated)
		h.WantRuns("53", 1)
	})
}
