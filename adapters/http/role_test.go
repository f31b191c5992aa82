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
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store/memory"
)

// H2: this one function serves the edge and the worker.
func (r *rig) pay(context.Context, *dedupe.Operation, order) (int32, error) {
	return r.runs.Add(1), nil
}

// deliver gives a worker the request's key and body, and returns its queue.
// The preview of a redrive must agree with the worker.
func (r *rig) deliver() *broker.Queue {
	q := broker.New(broker.Config{})
	q.Send(broker.Message{
		Attributes: map[string]string{"Idempotency-Key": r.key().ID, "Account": r.tenant}, Body: []byte(payment),
	})
	source := q.Source()
	batch, receiveErr := source.Receive(r.t.Context(), 1)
	worker, err := consumer.New("pay", source, r.Store, consumer.JSON(r.pay), consumer.Config{
		OnAbandoned: dedupe.Rerun, Tenant: consumer.TenantAttribute("Account"),
	})
	if err := errors.Join(receiveErr, err); err != nil {
		r.t.Fatal(err)
	}
	preview, err := operator.PreviewRedrive(r.t.Context(), worker, batch[0])
	if err != nil {
		r.t.Fatal(err)
	}
	if _, err := worker.Handle(r.t.Context(), batch); err != nil {
		r.t.Fatal(err)
	}
	if dead := len(q.DeadLetters()); (preview.Fate == operator.FateStays) != (dead > 0) {
		r.t.Errorf("got the preview %q and %d dead letters, want them to agree", preview.Why, dead)
	}
	return q
}

func TestUSR27_WorkerRefusesAnEdgesRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(edge.JSON(r.edge, "pay", 202, r.pay))
	r.want("202")
	dead := r.deliver().DeadLetters()
	if len(dead) != 1 || dead[0].Letter.Reason != deadletter.SharedName ||
		!strings.Contains(dead[0].Letter.Detail, "rename the route's operation") {
		t.Errorf("got the dead letters %+v, want one that says what to rename", dead)
	}
	ledger, rec := r.edge.Ledger(), r.wantRecord(dedupe.StateCompleted, 1)
	a, err := ledger.Claim(t.Context(), dedupe.Request{Key: r.key(), Digest: rec.Fingerprint})
	if err = errors.Join(err, a.Err(r.key())); !errors.Is(err, dedupe.ErrOtherRole) {
		t.Errorf("with an equal fingerprint: got %v, want %v", err, dedupe.ErrOtherRole)
	}

	// The dead letter's advice works.
	if _, err := ledger.Apply(t.Context(), rec, dedupe.Override{Action: dedupe.ActionForget}); err != nil {
		t.Fatal(err)
	}
	r.deliver()
	if role := r.wantRecord(dedupe.StateCompleted, 2).Role; role != dedupe.RolePerform {
		t.Errorf("got the role %q, want the worker's", role)
	}
}

// H5: under two operation names, one key serves both.
func TestUSR27_EdgeRefusesAWorkersRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.connect(edge.JSON(r.edge, "accept", 202, r.pay))
	r.want("202")
	r.deliver()
	r.connect(edge.JSON(r.edge, "pay", 202, r.pay))
	r.want("500 operation_name_shared")
	r.wantRecord(dedupe.StateCompleted, 2)
}
