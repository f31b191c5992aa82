package edge_test

import (
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/store"
)

type (
	rig    struct{ *edgetest.Rig }
	answer = edgetest.Answer
	edit   = edgetest.Edit
	steps  = edgetest.Steps
)

const (
	payment, receipt          = edgetest.Payment, edgetest.Receipt
	pending, crashed, omitted = edgetest.Pending, edgetest.Crashed, edgetest.Omitted
)

// Short names for the parts of a request and the steps of a handler.
var (
	header, key, method, body = edgetest.Header, edgetest.Key, edgetest.Method, edgetest.Body
	charge, loseAnswer        = edgetest.Charge, edgetest.LoseAnswer
	enqueue, crash            = edgetest.Enqueue, edgetest.Crash
	set, say, flush, events   = edgetest.Set, edgetest.Say, edgetest.Flush, edgetest.Events
	kib, errDown              = edgetest.KiB, edgetest.ErrDown
)

func newRig(t *testing.T, store store.Store, edits ...func(*edge.Config)) *rig {
	t.Helper()
	return &rig{edgetest.New(t, store, edits...)}
}

// under sets the recovery of the routes that the rig makes from now on.
func (r *rig) under(recovery dedupe.Recovery) *rig {
	r.Recovery = recovery
	return r
}
