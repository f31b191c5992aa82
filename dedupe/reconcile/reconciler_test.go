package reconcile_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// An operation that crashed before its side effect runs again, whereas one that crashed after it is completed without a
// rerun. Each is looked up only once, even with three reconcilers running.
func TestCrashBeforeOrAfterTheEffectPaysOnce(t *testing.T) {
	t.Parallel()
	for name, by := range map[string]func(*bank) dedupe.Recovery{
		"looked up": func(b *bank) dedupe.Recovery { return lookupRecovery(b.lookup) },
		"voided":    func(b *bank) dedupe.Recovery { return void(b.voidLookup) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, b := newClient(t, memstore.New(), withoutLookups), newBank()
				runAndCrash(t, client, "before", startStep(t, b, false))
				runAndCrash(t, client, "after", startStep(t, b, true))
				time.Sleep(66 * time.Second)
				for _, id := range []string{"before", "after"} { // A redelivery detects that they were abandoned.
					if a := claim(t, client, id); a.Outcome != outcome.Unknown {
						t.Errorf("%s: got %v, want unknown", id, a.Outcome)
					}
				}
				for range 3 {
					defer startReconciler(t, newTestReconciler(t, client, by(b), settings))()
				}
				time.Sleep(2 * time.Minute)
				if got := stateOf(t, client, "before"); got != store.StateRetryable {
					t.Errorf("before the effect: %v, want retryable", got)
				}
				rec, _ := engine.FromClient(client).Load(t.Context(), keyOf("after"))
				if rec.State != store.StateCompleted || string(rec.Result.Body) != `"found"` {
					t.Errorf("after the effect: %+v, want completed with the bank's result", rec)
				}
				if got := pay(t, client, b, "before"); got != store.StateCompleted {
					t.Errorf("run again: %v, want completed", got)
				}
				time.Sleep(time.Hour)
				if b.payments() != 2 || b.lookups() != 2 {
					t.Errorf("%d payments and %d lookups, want 2 and 2", b.payments(), b.lookups())
				}
			})
		})
	}
}

// The reconciler leaves a healthy ten-minute job alone, even though the job outlasts its initial lease.
func TestALiveLeaseIsNeverTouched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), withoutLookups), newBank()
		cfg := settings
		cfg.AttentionPollInterval, cfg.ScanInterval, cfg.ScanSegments = time.Second, time.Second, 1
		r := newTestReconciler(t, client, void(b.voidLookup), cfg)
		defer startReconciler(t, r)()
		got := dedupetest.RunHandler(t.Context(), claim(t, client, 1).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				for range 600 {
					r.Enqueue(op.Key())
					time.Sleep(time.Second)
				}
				return dedupe.Result{}, ctx.Err()
			})
		if got.State != store.StateCompleted || b.lookups() != 0 {
			t.Errorf("state is %v after %d lookups, want completed after 0; error: %v", got.State, b.lookups(), got.Err)
		}
	})
}

func TestNewRejectsInvalidSettings(t *testing.T) {
	t.Parallel()
	client := newClient(t, memstore.New(), withoutLookups)
	by := lookupRecovery(newBank().lookup)
	for want, c := range map[string]struct {
		l   *dedupe.Client
		op  string
		by  dedupe.Recovery
		cfg config
	}{
		"the client is nil":         {nil, "pay", by, settings},
		"dedupe.NewClient":          {&dedupe.Client{}, "pay", by, settings},
		"the operation has no name": {client, "", by, settings},
		"Recovery is required":      {client, "pay", dedupe.Recovery{}, settings},
		"needs a function":          {client, "pay", reconcile.Void(maxLatency, reconcile.Step("pay", nil)), settings},
		"LookupTimeout is -1s":      {client, "pay", by, with(func(c *config) { c.LookupTimeout = -time.Second })},
		"ScanInterval is -2ns":      {client, "pay", by, with(func(c *config) { c.ScanInterval = -2 })},
		"at most a hundred years": {
			client, "pay", by, with(func(c *config) { c.LookupTimeout = math.MaxInt64 }),
		},
		"MaxLookups is -1": {client, "pay", by, with(func(c *config) { c.MaxLookups = -1 })},
	} {
		r, err := reconcile.New(c.l, c.op, c.by, c.cfg.Config)
		if err == nil || r != nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	_, err := reconcile.New(client, "", dedupe.Recovery{}, reconcile.Config{MaxLookups: -1})
	for _, want := range []string{"MaxLookups", "no name", "Recovery"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want all three problems", err)
		}
	}
}

func with(f func(*config)) config {
	cfg := settings
	f(&cfg)
	return cfg
}

// An outage leaves 500 operations with expired leases, 300 of which have already paid. One of the lookups hangs.
// Reported elsewhere: after an outage, unsafe work was retried until it succeeded.
// https://techecho.bigdataflowing.com/en/item/6415220
func TestOutageBacklogIsResolvedWithoutPayingAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, b := newClient(t, memstore.New(), withoutLookups), newBank()
		for i := range 500 {
			runAndCrash(t, client, i, startStep(t, b, i < 300))
		}
		hang := make(chan struct{})
		defer close(hang)
		stopped, stop := context.WithCancel(t.Context())
		ask := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			id, found, err := b.lookup(ctx, q)
			// Cancel partway through. Use >= because concurrent lookups might never see a count of exactly 120.
			if b.lookups() >= 120 {
				stop()
			}
			if q.OperationKey == keyOf(7) {
				<-hang
			}
			return id, found, err
		})
		r := newTestReconciler(t, client, ask, with(func(c *config) { c.ScanRate = 100 }))
		time.Sleep(10 * time.Minute)
		first, err := r.RunOnce(stopped)
		if err == nil || first.Completed+first.Retryable >= 499 {
			t.Errorf("canceled RunOnce returned %+v, %v; want partial progress and an error", first, err)
		}
		time.Sleep(2 * time.Minute)
		second, err := r.RunOnce(t.Context())
		if err != nil {
			t.Error(err)
		}
		if done := first.Completed + second.Completed; done != 299 {
			t.Errorf("%d completed, want 299: %+v, then %+v", done, first, second)
		}
		if free := first.Retryable + second.Retryable; free != 200 {
			t.Errorf("%d retryable, want 200", free)
		}
		if got := stateOf(t, client, 7); got != store.StateUnknown || first.Hung+second.Hung == 0 {
			t.Errorf("record with the hung lookup is %v, counts are %+v; want unknown and a reported hang", got, second)
		}
		if b.payments() != 300 {
			t.Errorf("got %d payments, want 300: the reconciler must not rerun handlers", b.payments())
		}
		seen := map[string]int{}
		for _, id := range b.lookedUp {
			seen[id]++
			if seen[id] > 1 && id != keyOf(7).ID {
				t.Errorf("%s was looked up %d times", id, seen[id])
			}
		}
	})
}

// The outcome stays unknown if the lookup returns an invalid ID, panics, or returns an error.
func TestFailedLookupLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		by   dedupe.Recovery
		kind reconcile.Kind
		says string
	}{
		"an oversized ID": {
			lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
				return strings.Repeat("x", 257), true, nil
			}),
			reconcile.KindStillUnknown, "257 bytes",
		},
		"a panic": {
			void(func(context.Context, reconcile.Query) (string, bool, error) { panic("secret") }),
			reconcile.KindStillUnknown, "panicked: a string",
		},
		"an error": {
			void(func(context.Context, reconcile.Query) (string, bool, error) {
				return "id", true, errors.New("503")
			}),
			reconcile.KindStillUnknown, "503",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, w := newClient(t, memstore.New(), withoutLookups), &eventLog{}
				runAndCrash(t, client, 1, startStep(t, newBank(), false))
				r := newTestReconciler(t, client, c.by, with(func(cfg *config) { cfg.Observe = w.observe }))
				time.Sleep(5 * time.Minute)
				if _, err := r.RunOnce(t.Context()); err != nil {
					t.Fatal(err)
				}
				if got := stateOf(t, client, 1); got != store.StateUnknown {
					t.Errorf("state is %v, want unknown", got)
				}
				if len(w.events) != 1 || w.events[0].Kind != c.kind || w.events[0].Err == nil ||
					!strings.Contains(w.events[0].Err.Error(), c.says) {
					t.Errorf("got events %+v, want %s with %q", w.events, c.kind, c.says)
				}
			})
		})
	}
}

// On shutdown, in-flight lookups have LookupDrainTimeout to finish, and no new ones are started.
func TestShutdownDrainsLookups(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		needs, want time.Duration
		state       store.State
	}{
		"finishes in time":          {4 * time.Second, 4 * time.Second, store.StateCompleted},
		"exceeds the drain timeout": {time.Hour, 15 * time.Second, store.StateUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, b := newClient(t, memstore.New(), withoutLookups), newBank()
				for _, id := range []int{1, 2, 3} {
					runAndCrash(t, client, id, startStep(t, b, true))
				}
				time.Sleep(5 * time.Minute)
				lookedUp := make(chan dedupe.Key, 10)
				by := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
					lookedUp <- q.OperationKey
					select {
					case <-time.After(c.needs):
						return b.lookup(ctx, q)
					case <-ctx.Done():
						return "", false, ctx.Err()
					}
				})
				stop := startReconciler(t, newTestReconciler(t, client, by, with(func(cfg *config) {
					cfg.LookupWorkers, cfg.ScanInterval, cfg.ScanSegments, cfg.LookupDrainTimeout = 1, time.Second, 1,
						15*time.Second
				})))
				key, start := <-lookedUp, time.Now()
				stop()
				if took := time.Since(start); took != c.want || len(lookedUp) != 0 {
					t.Errorf("stopped after %v with %d more lookups, want %v and none", took, len(lookedUp), c.want)
				}
				if rec, err := engine.FromClient(client).Load(t.Context(), key); err != nil || rec.State != c.state {
					t.Errorf("got %v, %v; want %v", rec.State, err, c.state)
				}
			})
		})
	}
}

// If RunOnce is canceled between two segments, it must return an error because the scan is incomplete.
func TestCanceledRunOnceReturnsAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &spyStore{Store: memstore.New()}
		client := newClient(t, store, withoutLookups)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		calls := 0
		store.setFault(func(call string) error {
			if call == "scan" {
				if calls++; calls == 2 {
					cancel()
				}
			}
			return nil
		})
		r := newTestReconciler(t, client, lookupRecovery(newBank().lookup), with(func(c *config) {
			c.ScanSegments = 4
		}))
		if _, err := r.RunOnce(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v after %d calls, want %v", err, calls, context.Canceled)
		}
	})
}

// Records are still resolved if a callback or the store calls runtime.Goexit, as t.FailNow does.
func TestReconcilerSurvivesGoexit(t *testing.T) {
	t.Parallel()
	for _, where := range []string{"observe", "load", "list"} {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				records, b := &spyStore{Store: memstore.New()}, newBank()
				client := newClient(t, records, withoutLookups)
				makeUnknown(t, client, 1)
				time.Sleep(5 * time.Minute)
				var ended atomic.Bool // set by the first reconciler goroutine to reach a Goexit call
				silent := true
				records.setFault(func(call string) error {
					if call == "load" && where == "load" && ended.CompareAndSwap(false, true) {
						runtime.Goexit()
					}
					if call == "troubled" && where == "list" && !ended.Load() {
						return errDown // This triggers a call to Observe.
					}
					return nil
				})
				by := lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
					if silent && where == "observe" {
						silent = false
						return "", false, errBankDown
					}
					return b.lookup(ctx, q)
				})
				stop := startReconciler(t, newTestReconciler(t, client, by, with(func(c *config) {
					c.ScanInterval = reconcile.NeverScan
					c.Observe = func(context.Context, reconcile.Event) {
						if ended.CompareAndSwap(false, true) {
							runtime.Goexit()
						}
					}
				})))
				time.Sleep(10 * time.Minute)
				stop()
				if got := stateOf(t, client, 1); got != store.StateRetryable || !ended.Load() {
					t.Errorf("state is %v (Goexit called: %t), want retryable", got, ended.Load())
				}
			})
		})
	}
}

// With RedactErrors, the log omits the text of application errors, but each line still identifies its record.
func TestRedactErrorsKeepsErrorTextOutOfTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&b, nil))
		secret := errors.New("no such card of Jane Roe")
		client := newClientWith(t, memstore.New(), withoutLookups, dedupe.Config{
			RedactErrors: true,
			Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
				return secret
			}),
		})
		makeUnknown(t, client, 1)
		dedupetest.RunHandler(t.Context(), claim(t, client, 2).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q", Body: []byte("one")})
			})
		time.Sleep(5 * time.Minute)
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, secret
		})
		w := &eventLog{}
		r := newTestReconciler(t, client, by,
			with(func(c *config) { c.MaxLookups, c.Logger, c.Observe = 1, logger, w.observe }))
		c, err := r.RunOnce(t.Context())
		if err != nil || c.StillUnknown != 1 || c.GivenUp != 1 || c.NotSent != 1 {
			t.Fatalf("%+v, %v", c, err)
		}
		lines := strings.Split(strings.TrimSpace(b.String()), "\n")
		if len(lines) != 3 || strings.Contains(b.String(), "Jane") ||
			strings.Contains(b.String(), "error=") || strings.Count(b.String(), " err=") != 2 {
			t.Errorf("want three lines with errors redacted, got:\n%s", b.String())
		}
		for _, line := range lines {
			if !strings.Contains(line, "operation=pay key_hash=") { // These keys have no tenant.
				t.Errorf("log line %q does not identify the record", line)
			}
		}
		for _, e := range w.events {
			if e.Err != nil && !errors.Is(e.Err, secret) {
				t.Errorf("Observe got %v, want the unredacted error", e.Err)
			}
		}
	})
}

func TestLookupErrorIsWrittenToClientLogger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		cfg := dedupe.Config{Logger: slog.New(slog.NewTextHandler(&b, nil))}
		client := newClientWith(t, memstore.New(), withoutLookups, cfg)
		makeUnknown(t, client, 1)
		time.Sleep(5 * time.Minute)
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, errors.New("401 bad token")
		})
		if _, err := newTestReconciler(t, client, by, with(func(*config) {})).RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		if want := `err="401 bad token"`; !strings.Contains(b.String(), want) {
			t.Errorf("got %s, want %s", &b, want)
		}
	})
}
