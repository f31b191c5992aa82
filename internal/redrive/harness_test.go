package redrive_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

var (
	ann     = triage.Actor{Name: "ann", Reason: "ticket 4711"}
	errDown = errors.New("timed out")
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

const maxAttempts = 2

// A fixture wraps a triage client with helpers that create operations in various states. It runs on a fake clock.
type fixture struct {
	*triage.Client

	t     *testing.T
	store *memstore.Store
}

type handler = func(context.Context, *dedupe.Operation) (string, error)

func withFixture(t *testing.T, test func(t *testing.T, b fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		records := memstore.New()
		client := must(dedupe.NewClient(records, dedupe.Config{MaxAttempts: maxAttempts}))
		test(t, fixture{&triage.Client{Dedupe: client, AuditSink: &audit.Memory{}}, t, records})
	})
}

func (b fixture) deadLetters() *redrive.Client { return &redrive.Client{Triage: b.Client} }

func job(id string) dedupe.Key { return dedupe.Key{Operation: "job", ID: id} }

func fails(context.Context, *dedupe.Operation) (string, error) { return "", errDown }

// failsInStep returns a handler that completes the given steps and then returns err from a step named "pay".
func failsInStep(err error, finished ...string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		for _, step := range finished {
			must(dedupe.Step(ctx, op, step, func(context.Context, string) (string, error) { return "id", nil }))
		}
		return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "id", err })
	}
}

// attempt runs an operation once. It then sleeps for a second, so that the attention list is sorted in call order.
func (b fixture) attempt(key dedupe.Key, recovery dedupe.Recovery, h handler) {
	_, _ = dedupe.Do(b.t.Context(), b.Dedupe, key, []byte(`{}`), recovery, h)
	time.Sleep(time.Second)
}

func (b fixture) exhaust(key dedupe.Key, recovery dedupe.Recovery, h handler) {
	for range maxAttempts {
		b.attempt(key, recovery, h)
	}
}

func (b fixture) exhaustJobs(ids ...string) {
	for _, id := range ids {
		b.exhaust(job(id), dedupe.AtLeastOnce(), fails)
	}
}

func (b fixture) load(id string) store.Record {
	return must(engine.FromClient(b.Dedupe).Load(b.t.Context(), job(id)))
}

// force applies the action with the Verified and SkipSteps confirmations set.
func (b fixture) force(id string, action triage.Action) {
	rec := b.load(id)
	must(b.Decide(b.t.Context(), rec, triage.Decision{
		Action: action, By: ann, Revision: rec.Revision, Verified: true, SkipSteps: true,
	}))
}

// edit modifies a stored record directly, to set up states that dedupe.Do cannot produce.
func (b fixture) edit(id string, change func(*store.Record)) {
	rec := b.load(id)
	change(&rec)
	b.store.Delete(rec.Key)
	must(b.store.CompareAndSwap(b.t.Context(), rec.Key, store.Precondition{}, rec))
}

// crash creates the record that a worker would leave behind if it crashed during the "pay" step.
func (b fixture) crash(id string) {
	var running store.Record
	b.attempt(job(id), lookupRecovery(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
			running = b.load(id)
			return "", errDown
		})
	})
	b.edit(id, func(rec *store.Record) { *rec = running })
}

// lookupRecovery returns a recovery whose lookups never find a payment.
func lookupRecovery() dedupe.Recovery {
	findsNothing := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	return reconcile.Lookup(time.Minute, reconcile.Step("hold", findsNothing), reconcile.Step("pay", findsNothing))
}

func stayQueued(fixture, string) {}

func declineOne(b fixture, id string) { b.decline(id) }

func (b fixture) decline(ids ...string) {
	for _, id := range ids {
		b.attempt(job(id), dedupe.AtMostOnce(), failsInStep(dedupe.Permanent(errDown)))
	}
}

func (b fixture) timeOut(id string) { b.attempt(job(id), dedupe.AtMostOnce(), failsInStep(errDown)) }

func (b fixture) pay(id string) { b.attempt(job(id), dedupe.AtMostOnce(), failsInStep(nil)) }

func (b fixture) leavePartial(id string) {
	b.exhaust(job(id), dedupe.AtMostOnce(), failsInStep(dedupe.NotCommitted(errDown), "hold"))
}
