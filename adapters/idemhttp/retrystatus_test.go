package idemhttp_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestResultThatInvitesARetryIsAPlainError(t *testing.T) {
	t.Parallel()
	for _, status := range []int{408, 425, 429, 499, 500, 501, 503} {
		for _, c := range []struct {
			recovery     dedupe.Recovery
			first, later string
		}{{dedupe.AtLeastOnce(), crashed, "201"}, {dedupe.AtMostOnce(), pending, pending}} {
			h := newHarness(t, memstore.New()).under(c.recovery)
			h.serveJSON(dedupe.Result{Status: status}, nil)
			h.PostAndWantResponse(c.first)
			h.serveJSON("ch_1", nil)
			h.PostAndWantResponse(c.later)
		}
	}
}

// emptyTx is a transaction that writes only the record.
type emptyTx struct{ store.Store }

func (emptyTx) Discard(context.Context) {}

func TestResultThatInvitesARetryStillCommitsItsTransaction(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New()).under(dedupe.AtLeastOnce())
	release := func(_ context.Context, op *dedupe.Operation, _ order) (dedupe.Result, error) {
		h.Runs.Add(1)
		return dedupe.Result{Status: 502}, op.CompleteWith(
			func(s store.Store, _ store.Transaction) (store.Transaction, error) { return emptyTx{s}, nil })
	}
	h.ServeInProcess(idemhttp.JSON(h.Middleware, "pay", h.Recovery, 201, release))
	h.PostAndWantResponse("502")
	h.WantStateAndRuns(store.StateCompleted, 1)
}
