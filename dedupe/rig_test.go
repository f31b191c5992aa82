package dedupe_test

import (
	"context"
	"errors"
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
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

type (
	line       = ledgertest.Line
	postOffice = ledgertest.Sender
)

const bodyA = ledgertest.Body

var (
	bubble      = ledgertest.InBubble
	byMode      = ledgertest.ByMode
	claim       = ledgertest.Claim
	inHandler   = ledgertest.InHandler
	key         = ledgertest.Key
	lookedAt    = ledgertest.LookedAt
	newLedger   = ledgertest.NewLedger
	newRegister = ledgertest.NewRegister
	request     = ledgertest.Request
	wantOutcome = ledgertest.WantOutcome
)

type payout = func(ctx context.Context, op *dedupe.Operation) (string, error)

// A world is a ledger, a provider and a person, in fake time.
type world struct {
	t        *testing.T
	line     *line
	office   postOffice
	ledger   *dedupe.Ledger
	recovery dedupe.Recovery
	plan     engine.Plan
	kill     context.CancelFunc

	mu       sync.Mutex
	faults   map[string][]string // for the next requests of each step: see request
	requests []string            // the step of each request
	keys     []string            // the key of each request
	effects  []string
	ids      map[string]string // by key
}

// inEachWorld runs f under the named recoveries, or under all. Only where the recovery relies on keys does the
// provider honour them.
func inEachWorld(t *testing.T, f func(t *testing.T, w *world), names ...string) {
	t.Helper()
	if names == nil {
		names = []string{"AtLeastOnce", "SameKey", "AtMostOnce", "LookUp", "Void"}
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(t, newWorld(t, name)) })
		})
	}
}

func newWorld(t *testing.T, recovery string) *world {
	t.Helper()
	w := &world{t: t, line: &line{Register: newRegister()}, faults: map[string][]string{}, ids: map[string]string{}}
	var finders []reconcile.Finder
	for _, step := range []string{"reserve", "debit", "pay", "backup", "release"} {
		finders = append(finders, reconcile.Step(step, w.find))
	}
	w.recovery = map[string]dedupe.Recovery{
		"AtLeastOnce": dedupe.AtLeastOnce(), "SameKey": dedupe.SameKey(24 * time.Hour),
		"AtMostOnce": dedupe.AtMostOnce(),
		"LookUp":     reconcile.LookUp(time.Minute, finders...), "Void": reconcile.Void(time.Minute, finders...),
	}[recovery]
	cfg := w.office.Config()
	cfg.AttemptBound = 4
	w.ledger, w.plan = newLedger(t, w.line, w.recovery, cfg), engine.PlanOf(w.recovery)
	return w
}

func (w *world) find(_ context.Context, q reconcile.Question) (string, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	id, found := w.ids[q.Key]
	return id, found, nil
}

// step makes one request to the provider, as a step.
func (w *world) step(ctx context.Context, op *dedupe.Operation, name string) (string, error) {
	return dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
		return w.request(name, key)
	})
}

// steps is a careful handler. It returns the ids of its steps.
func (w *world) steps(names ...string) payout {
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

func (w *world) request(step, key string) (string, error) {
	fault := w.receive(step, key)
	switch fault { // These faults come before the effect.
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

func (w *world) receive(step, key string) (fault string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests, w.keys = append(w.requests, step), append(w.keys, key)
	if next := w.faults[step]; len(next) > 0 {
		fault, w.faults[step] = next[0], next[1:]
	}
	return fault
}

func (w *world) execute(step, key string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ids[key] == "" || w.plan.Mode != store.Rerun {
		w.effects, w.ids[key] = append(w.effects, step), "id-"+step
	}
	return w.ids[key]
}

// crash ends the handler, and keeps its worker from writing anything more.
func (w *world) crash() {
	w.line.Set(ledgertest.NeverArrives)
	w.kill()
	runtime.Goexit()
}

// deliver makes one call, and then waits until the lease and the finders' wait are over.
func (w *world) deliver(h payout, opts ...dedupe.Option) (dedupe.Reply[string], error) {
	ctx, kill := context.WithCancel(w.t.Context())
	defer kill()
	w.kill = kill
	reply, err := dedupe.Do(ctx, w.ledger, key, hundred, w.recovery, h, opts...)
	w.line.Set(ledgertest.NoFault)
	time.Sleep(10 * time.Minute)
	return reply, err
}

// finish delivers until the message is deleted or dead-lettered. A person answers where no finder does.
func (w *world) finish(h payout) dedupe.Reply[string] {
	for range 20 {
		if rec := w.record(); rec.State == store.StateUnknown && w.plan.Finders == nil {
			w.answer(rec)
		}
		if reply, _ := w.deliver(h); reply.Next != dedupe.NextRetry {
			return reply
		}
	}
	w.t.Fatalf("the operation never ends: %+v", w.record())
	return dedupe.Reply[string]{}
}

// answer tells the truth about the interrupted step, as a person would.
func (w *world) answer(rec store.Record) {
	answer := rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "looked", NewOwner: "ann"}
	if mark, ok := rec.Interrupted(); ok {
		answer.ID, answer.Happened, _ = w.find(w.t.Context(), reconcile.Question{Key: rec.DownstreamKey(mark.Name, 0)})
	}
	direct := ledgertest.Twin(w.t, w.ledger, w.line.Register)
	if _, err := ledgertest.Engine(direct).Apply(w.t.Context(), rec, answer); err != nil {
		w.t.Errorf("the person's answer: %v", err)
	}
}

func (w *world) record() store.Record { return w.line.Get(key) }

// wantEnd checks the effects, and the record's state. "listed" stands for any state that waits for a person.
func (w *world) wantEnd(effects, end string) {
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

func (w *world) wantRequests(want string) {
	w.t.Helper()
	w.want("requests", &w.requests, want)
}

func (w *world) want(what string, list *[]string, want string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(*list, " "); got != want {
		w.t.Errorf("got the %s %q, want %q", what, got, want)
	}
}

func wantMisuse(t *testing.T, err error, advice string) {
	t.Helper()
	if !errors.Is(err, dedupe.ErrSetup) || !strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want ErrSetup with %q", err, advice)
	}
}
