package edge_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	broker "github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// This one function serves the edge and the worker.
func (r *rig) pay(context.Context, *dedupe.Operation, order) (int32, error) {
	return r.Runs.Add(1), nil
}

// deliver gives a worker the request's key and body, and returns its queue.
// The preview of a redrive must agree with the worker.
func (r *rig) deliver() *broker.Queue {
	q := broker.New(broker.Config{})
	q.Send(broker.Message{
		Attributes: map[string]string{"Idempotency-Key": r.Key().ID, "Account": r.Tenant}, Body: []byte(payment),
	})
	source := q.Source()
	batch, receiveErr := source.Receive(r.T.Context(), 1)
	worker, err := consumer.New(consumer.Config{
		Operation: "pay", Source: source, Store: r.Store, Handler: consumer.JSON(r.pay),
		Recovery: dedupe.AtLeastOnce(), Tenant: consumer.TenantAttribute("Account"),
	})
	if err := errors.Join(receiveErr, err); err != nil {
		r.T.Fatal(err)
	}
	desk := oncall.Desk{Desk: &operator.Desk{Ledger: worker.Ledger()}}
	selection := oncall.Selection{
		Scope:   operator.Scope{Tenant: r.Tenant},
		Routing: operator.Routing{Operations: []string{"pay"}, Untyped: "pay"},
	}
	preview, err := desk.Preview(r.T.Context(), selection, batch[0])
	if err != nil {
		r.T.Fatal(err)
	}
	if _, err := worker.Handle(r.T.Context(), batch); err != nil {
		r.T.Fatal(err)
	}
	if dead := len(q.DeadLetters()); (preview.Fate == oncall.FateStays) != (dead > 0) {
		r.T.Errorf("got the preview %q and %d dead letters, want them to agree", preview.Why, dead)
	}
	return q
}

func TestUSR27_WorkerRefusesAnEdgesRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	r.Want("202")
	dead := r.deliver().DeadLetters()
	if len(dead) != 1 || dead[0].Letter.Reason != deadletter.SharedName ||
		!strings.Contains(dead[0].Letter.Detail, "rename the route's operation") {
		t.Errorf("got the dead letters %+v, want one that says what to rename", dead)
	}
	ledger, rec := r.Edge.Ledger(), r.WantRecord(store.StateCompleted, 1)
	worker := ledgertest.NewLedger(t, r.Store, r.Recovery, dedupe.Config{})
	a, err := ledgertest.Engine(worker).Claim(t.Context(), engine.Request{Key: r.Key(), Digest: rec.Fingerprint})
	if err = errors.Join(err, a.Err(r.Key())); !errors.Is(err, dedupe.ErrOtherRole) {
		t.Errorf("with an equal fingerprint: got %v, want %v", err, dedupe.ErrOtherRole)
	}

	// The dead letter's advice works.
	if _, err := ledgertest.Engine(ledger).Apply(t.Context(), rec,
		rules.Override{Action: rules.ActionForget}); err != nil {
		t.Fatal(err)
	}
	r.deliver()
	if role := r.WantRecord(store.StateCompleted, 2).Role; role != store.RolePerform {
		t.Errorf("got the role %q, want the worker's", role)
	}
}

// Under two operation names, one key serves both.
func TestUSR27_EdgeRefusesAWorkersRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "accept", r.Recovery, 202, r.pay))
	r.Want("202")
	r.deliver()
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	r.Want("500 operation_name_shared")
	r.WantRecord(store.StateCompleted, 2)
}

// An imported record has no role, because nobody knows who has served its request.
func TestImportedKeyIsADuplicateForTheEdgeAndTheWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 202, r.pay))
	desk := &operator.Desk{Ledger: r.Edge.Ledger(), Trail: &audit.Memory{}}
	plan := operator.Import{New: []dedupe.Key{r.Key()}}
	by := operator.Actor{Name: "ann", Reason: "paid before the restore"}
	if _, err := desk.Import(t.Context(), plan, by, operator.Pace{}); err != nil {
		t.Fatal(err)
	}
	r.Want("200 result_omitted replayed")
	if dead := r.deliver().DeadLetters(); len(dead) > 0 {
		t.Errorf("got the dead letters %+v, want none", dead)
	}
	r.WantRecord(store.StateCompleted, 0)
}
