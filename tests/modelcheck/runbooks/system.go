package runbooks

import (
	"context"
	"log/slog"
	"reflect"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// This file connects the model checker to the real code: the engine that workers run, and the triage client behind the
// operators' commands. Both use a store that reads and writes the search's current state, so the search can go back to
// any state by assigning it.

const (
	operation   = "refund"
	maxAttempts = 4
)

// TriageClientWrapper wraps the operators' client. A test uses it to plant a bug.
type TriageClientWrapper func(*triage.Client) TriageClient

// UnmodifiedClient is the [TriageClientWrapper] that returns the real client unchanged.
func UnmodifiedClient(c *triage.Client) TriageClient { return operatorClient{c} }

// An operatorClient adds the preview of a redrive to a triage client.
type operatorClient struct{ *triage.Client }

// PreviewRedrive implements [TriageClient].
func (c operatorClient) PreviewRedrive(
	ctx context.Context, filter redrive.Filter, m *queue.Message,
) (redrive.DeadLetter, error) {
	return (&redrive.Client{Triage: c.Client}).PreviewRedrive(ctx, filter, m)
}

// A TriageClient has the methods of [triage.Client] and [redrive.Client] that a test can replace.
type TriageClient interface {
	Decide(context.Context, store.Record, triage.Decision) (store.Record, error)
	PlanBulk(context.Context, triage.BulkKeyList, triage.Decision, triage.RateAndProgressOptions) (triage.BulkDecision,
		error)
	PreviewRedrive(context.Context, redrive.Filter, *queue.Message) (redrive.DeadLetter, error)
}

// A model runs the real code on one state at a time. Only the state changes during a search.
type model struct {
	state

	scenario      Scenario
	key           store.Key
	steps         []string
	request       engine.ClaimRequest
	worker        *engine.Engine
	client        *triage.Client
	wrappedClient TriageClient // wraps client
}

func newModel(w Scenario, tools TriageClientWrapper) *model {
	m := &model{scenario: w, key: store.Key{Operation: operation, ID: "order-17"}, steps: w.Handler.steps()}
	m.record = &store.Record{Key: m.key}

	config := dedupe.Config{MaxAttempts: maxAttempts, Logger: slog.New(slog.DiscardHandler)}
	client := must(dedupe.NewClient(singleRecordStore{&m.state}, config))
	m.client = &triage.Client{Dedupe: client, AuditSink: discardAudit{}}
	m.wrappedClient = tools(m.client)

	route := engine.Route{Recovery: engine.RecoveryPolicyOf(m.recovery()), DrainTimeout: time.Minute}
	// A consumer.Call is one step with nothing after it, so a lookup that finds its payment may complete the record
	// without another run.
	if w.Handler == Call {
		route.CallOperation = operation
	}
	m.worker = must(engine.FromClient(client).ForRoute(route))
	m.request = must(m.worker.NewClaimRequest(m.key, []byte(`{"amount":1200}`)))
	m.request.IsCall = w.Handler == Call
	return m
}

// recovery returns the scenario's Recovery. Void is a Lookup that first makes the provider reject the key forever.
func (m *model) recovery() dedupe.Recovery {
	var lookups []reconcile.StepLookup
	for _, step := range m.steps {
		lookups = append(lookups, reconcile.Step(step, m.lookup))
	}
	return [...]dedupe.Recovery{
		SameKey:    dedupe.SameKey(keyRetention),
		Lookup:     reconcile.Lookup(m.maxLatency(), lookups...).WithMaxSearchLag(0),
		Void:       reconcile.Void(m.maxLatency(), lookups...).WithMaxSearchLag(0),
		AtMostOnce: dedupe.AtMostOnce(),
	}[m.scenario.Recovery]
}

// maxLatency returns how long the reconciler must wait before a lookup. Unless LateSearch is set, it is short enough to
// elapse between any two events.
func (m *model) maxLatency() time.Duration {
	if m.scenario.LateSearch {
		return searchDelay
	}
	return time.Minute
}

// customerVisibleState returns the state that the application shows to its customer.
func (m *model) customerVisibleState() dedupe.State {
	return must(dedupe.StatusOf[any](context.Background(), m.client.Dedupe, m.key)).State
}

// must panics if err is not nil. The store never fails, so an error is a bug in the model or in the real code.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// singleRecordStore is a store that holds only the record of the current search state.
type singleRecordStore struct{ *state }

func (s singleRecordStore) Load(context.Context, store.Key) (store.Record, error) {
	return s.record.Clone(), nil
}

func (s singleRecordStore) CompareAndSwap(
	_ context.Context, _ store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if !expect.MetBy(*s.record) {
		return s.record.Clone(), store.ErrConflict
	}
	// The list of keys that an operator has saved for a bulk decision is now out of date, unless a duplicate has only
	// extended the record's retention. That neither runs nor decides the operation, so the shop doesn't notice it.
	s.list.current = s.list.current && differOnlyInRetention(*s.record, next)
	s.record = new(next.Clone())
	return store.Record{}, nil
}

func differOnlyInRetention(old, next store.Record) bool {
	if !next.ExpiresAt.After(old.ExpiresAt) {
		return false
	}
	next.Revision, next.ExpiresAt, next.Window = old.Revision, old.ExpiresAt, old.Window
	return reflect.DeepEqual(old.Clone(), next.Clone())
}

// Describe provides a List function that returns the record for every query, as a stale index might.
func (s singleRecordStore) Describe() store.Capabilities {
	return store.Capabilities{List: func(context.Context, store.Query) (store.Page, error) {
		return store.Page{Records: []store.Record{s.record.Clone()}}, nil
	}}
}

type discardAudit struct{}

func (discardAudit) Append(context.Context, []audit.Entry) error { return nil }
