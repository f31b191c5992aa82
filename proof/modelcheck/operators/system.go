package operators

import (
	"context"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const (
	operation      = "refund"
	attemptBound   = 4
	reconcilerWait = time.Minute
)

// Tools wraps the operators' client. A test uses it to plant a bug.
type Tools func(*admin.Client) Client

// Real is the [Tools] without a bug.
func Real(c *admin.Client) Client { return c }

// A Client has the methods of [admin.Client] that a test can replace.
type Client interface {
	Decide(context.Context, store.Record, admin.Decision) (store.Record, error)
	PlanBulk(context.Context, admin.KeyList, admin.Decision, admin.Pace) (admin.Bulk, error)
	Preview(context.Context, admin.Selection, *queue.Message) (admin.Letter, error)
}

// A model runs the real code on one state at a time. Only the state changes during a search.
type model struct {
	state

	world   World
	key     store.Key
	steps   []string
	request engine.Request
	worker  *engine.Ledger
	client  *admin.Client
	tools   Client // wraps client
}

func newModel(w World, tools Tools) *model {
	m := &model{world: w, key: store.Key{Operation: operation, ID: "order-17"}, steps: w.Handler.steps()}
	m.record = &store.Record{Key: m.key}

	config := dedupe.Config{AttemptBound: attemptBound, Logger: slog.New(slog.DiscardHandler)}
	ledger := must(dedupe.NewLedger(stateStore{&m.state}, config))
	m.client = &admin.Client{Ledger: ledger, AuditSink: discardAudit{}}
	m.tools = tools(m.client)

	m.worker = must(engine.LedgerOf(ledger).With(engine.PlanOf(m.recovery())))
	if w.Handler == Call {
		m.worker = m.worker.ForCall(operation)
	}
	m.request = must(m.worker.Request(m.key, []byte(`{"amount":1200}`)))
	m.request.Call = w.Handler == Call
	return m
}

func (m *model) recovery() dedupe.Recovery {
	var finders []reconcile.Finder
	for _, step := range m.steps {
		finders = append(finders, reconcile.Step(step, m.find))
	}
	return [...]dedupe.Recovery{
		SameKey:    dedupe.SameKey(keyRetention),
		LookUp:     reconcile.LookUp(reconcilerWait, finders...),
		Void:       reconcile.Void(reconcilerWait, finders...),
		AtMostOnce: dedupe.AtMostOnce(),
	}[m.world.Recovery]
}

// phase is what the application shows to its customer.
func (m *model) phase() dedupe.Phase {
	return must(dedupe.StatusOf[any](context.Background(), m.client.Ledger, m.key)).Phase
}

// must stops the search at an error. The store never fails, so an error is a bug in the model or in the real code.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// stateStore is a store whose only record is that of a state.
type stateStore struct{ *state }

func (s stateStore) Load(context.Context, store.Key) (store.Record, error) {
	return s.record.Clone(), nil
}

func (s stateStore) Swap(_ context.Context, _ store.Key, e store.Expect, next store.Record) (store.Record, error) {
	if !e.Met(*s.record) {
		return s.record.Clone(), store.ErrConflict
	}
	s.record = new(next.Clone())
	s.list.current = false
	return store.Record{}, nil
}

// Describe lists the record for every query, as an index that lags may do.
func (s stateStore) Describe() store.Traits {
	return store.Traits{List: func(context.Context, store.Query) (store.Listing, error) {
		return store.Listing{Records: []store.Record{s.record.Clone()}}, nil
	}}
}

type discardAudit struct{}

func (discardAudit) Append(context.Context, []audit.Entry) error { return nil }
