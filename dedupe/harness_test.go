package dedupe_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

type (
	faultyStore = dedupetest.FaultyStore
	fakeSender  = dedupetest.RecordingSender
)

const bodyA = dedupetest.Body

var (
	bubble      = dedupetest.RunWithSynctestClient
	byMode      = dedupetest.RecoveryByMode
	claim       = dedupetest.ClaimDefaultKey
	inHandler   = dedupetest.ClaimAndRunHandler
	key         = dedupetest.Key
	loadRecord  = dedupetest.LoadRecord
	newClient   = dedupetest.NewClient
	newMapStore = dedupetest.NewMapStore
	request     = dedupetest.RequestForBody
	wantOutcome = dedupetest.WantClaimOutcome
)

type handlerFunc = func(ctx context.Context, op *dedupe.Operation) (string, error)

// A harness runs a client against a simulated provider and operator, using a fake clock.
type harness struct {
	t           *testing.T
	faultyStore *faultyStore
	sender      fakeSender
	client      *dedupe.Client
	recovery    dedupe.Recovery
	policy      engine.RecoveryPolicy
	kill        context.CancelFunc
	log         strings.Builder // safe to read only between deliveries

	mu       sync.Mutex
	faults   map[string][]string // faults to inject into each step's next requests; see the request method
	requests []string            // step name of each request received
	keys     []string            // downstream key of each request received
	effects  []string
	ids      map[string]string // provider IDs by downstream key
}

// forEachHarness runs f once for each named recovery, or for every recovery if none is named. The provider honors
// idempotency keys only if the recovery relies on them.
func forEachHarness(t *testing.T, f func(t *testing.T, w *harness), names ...string) {
	t.Helper()
	if names == nil {
		names = []string{"AtLeastOnce", "SameKey", "AtMostOnce", "Lookup", "Void"}
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(t, newHarness(t, name)) })
		})
	}
}

func newHarness(t *testing.T, recovery string) *harness {
	t.Helper()
	w := &harness{
		t: t, faultyStore: &faultyStore{MapStore: newMapStore()}, faults: map[string][]string{},
		ids: map[string]string{},
	}
	var lookups []reconcile.StepLookup
	for _, step := range []string{"reserve", "debit", "pay", "backup", "release"} {
		lookups = append(lookups, reconcile.Step(step, w.lookup))
	}
	w.recovery = map[string]dedupe.Recovery{
		"AtLeastOnce": dedupe.AtLeastOnce(), "SameKey": dedupe.SameKey(24 * time.Hour),
		"AtMostOnce": dedupe.AtMostOnce(),
		"Lookup":     reconcile.Lookup(time.Minute, lookups...).WithMaxSearchLag(0),
		"Void":       reconcile.Void(time.Minute, lookups...).WithMaxSearchLag(0),
	}[recovery]
	cfg := w.sender.DedupeConfig()
	cfg.MaxAttempts = 4
	cfg.Logger = slog.New(slog.NewTextHandler(&w.log, nil))
	w.client, w.policy = newClient(t, w.faultyStore, w.recovery, cfg), engine.RecoveryPolicyOf(w.recovery)
	return w
}

func (w *harness) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	id, found := w.ids[q.DownstreamKey]
	return id, found, nil
}

// step runs a step that makes one request to the provider.
func (w *harness) step(ctx context.Context, op *dedupe.Operation, name string) (string, error) {
	return dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
		return w.request(name, key)
	})
}

// steps returns a handler that runs the named steps in order and returns their provider IDs. The handler stops at the
// first error.
func (w *harness) steps(names ...string) handlerFunc {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		var ids []string
		for _, name := range names {
			id, err := w.step(ctx, op, name)
			if err != nil {
				return "", err
			}
			ids = append(ids, id)
		}
		return strings.Join(ids, " "), nil
	}
}

var errNoFunds = errors.New("no funds")

func (w *harness) request(step, key string) (string, error) {
	fault := w.receive(step, key)
	switch fault { // These faults occur before the request takes effect.
	case "lost":
		return "", context.DeadlineExceeded
	case "down":
		return "", dedupe.Unavailable(errors.New("maintenance"))
	case "decline":
		return "", dedupe.Permanent(errNoFunds)
	case "new key":
		return "", dedupe.RetryWithNewKey(errNoFunds)
	case "slow":
		time.Sleep(time.Second)
	}
	id := w.execute(step, key)
	switch fault {
	case "timeout", "slow":
		return "", context.DeadlineExceeded
	case "long id":
		return strings.Repeat("x", 257), nil
	case "panic":
		panic("a nil map")
	case "crash":
		w.crash()
	}
	return id, nil
}

func (w *harness) receive(step, key string) (fault string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests, w.keys = append(w.requests, step), append(w.keys, key)
	if next := w.faults[step]; len(next) > 0 {
		fault, w.faults[step] = next[0], next[1:]
	}
	return fault
}

func (w *harness) execute(step, key string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ids[key] == "" || w.policy.Mode != store.Rerun {
		w.effects, w.ids[key] = append(w.effects, step), "id-"+step
	}
	return w.ids[key]
}

// crash simulates a worker crash by aborting the handler and blocking any further writes to the store.
func (w *harness) crash() {
	w.faultyStore.SetPersistentFault(dedupetest.LoseRequest)
	w.kill()
	runtime.Goexit()
}

// deliver calls Do once and then sleeps long enough for the lease to expire and any lookup to become due.
func (w *harness) deliver(h handlerFunc, opts ...dedupe.Option) (dedupe.Reply[string], error) {
	ctx, kill := context.WithCancel(w.t.Context())
	defer kill()
	w.kill = kill
	reply, err := dedupe.Do(ctx, w.client, key, body100, w.recovery, h, opts...)
	w.faultyStore.SetPersistentFault(dedupetest.NoFault)
	time.Sleep(10 * time.Minute)
	return reply, err
}

// finish redelivers the message until it is acked or dead-lettered. If the recovery has no lookup functions, the
// simulated operator resolves unknown outcomes. That resets the attempt count, so to avoid looping forever, finish
// gives up on a handler that has been rejected as misconfigured four times.
func (w *harness) finish(h handlerFunc) dedupe.Reply[string] {
	rejections := 0
	for range 20 {
		if rec := w.record(); rec.State == store.StateUnknown && w.policy.Lookups == nil {
			w.resolve(rec)
		}
		reply, err := w.deliver(h)
		if errors.Is(err, store.ErrMisconfigured) && w.policy.Mode == store.NoRerun {
			rejections++
		}
		if reply.Action != dedupe.ActionRetry || rejections == 4 {
			return reply
		}
	}
	w.t.Fatalf("the operation did not finish after 20 deliveries: %+v", w.record())
	return dedupe.Reply[string]{}
}

// resolve acts as an operator: it checks whether the interrupted step took effect and records the answer.
func (w *harness) resolve(rec store.Record) {
	resolution := rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "looked", NewOwner: "ann"}
	if interrupted, ok := rec.InterruptedStep(); ok {
		resolution.ProviderID, resolution.StepTookEffect, _ = w.lookup(w.t.Context(),
			reconcile.Query{DownstreamKey: rec.DownstreamKey(interrupted.Name, 0)})
	}
	direct := dedupetest.CloneClientWithStore(w.t, w.client, w.faultyStore.MapStore)
	if _, err := dedupetest.EngineOf(direct).ApplyEvent(w.t.Context(), rec, resolution); err != nil {
		w.t.Errorf("resolving as an operator: %v", err)
	}
}

func (w *harness) record() store.Record { return w.faultyStore.Get(key) }

// wantFinal checks the effects at the provider and the state of the record. The pseudo-state "listed" matches any
// record that needs attention.
func (w *harness) wantFinal(effects, end string) {
	w.t.Helper()
	w.want("effects", &w.effects, effects)
	rec := w.record()
	got := rec.State.String()
	if rec.Attention.Reasons != 0 {
		got = "listed"
	}
	if got != end {
		w.t.Errorf("the operation is %s (%s), want %s", got, rec.Reason, end)
	}
}

func (w *harness) wantRequests(want string) {
	w.t.Helper()
	w.want("requests", &w.requests, want)
}

func (w *harness) want(what string, list *[]string, want string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(*list, " "); got != want {
		w.t.Errorf("got %s %q, want %q", what, got, want)
	}
}

func wantMisuse(t *testing.T, err error, advice string) {
	t.Helper()
	if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want ErrMisconfigured with %q", err, advice)
	}
}
