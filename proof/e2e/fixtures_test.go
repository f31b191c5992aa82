package e2e_test

import (
	"cmp"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

type (
	order  = workertest.Order
	page   = basetest.Page
	worker = workertest.Worker
)

var (
	elapse   = workertest.Elapse
	errPlain = workertest.ErrPlain
	keyOf    = workertest.KeyOf
	wait     = workertest.Wait
)

// inMode returns a recovery whose records have that mode. It asks no provider.
func inMode(mode store.Mode) dedupe.Recovery {
	return map[store.Mode]dedupe.Recovery{
		store.Rerun: dedupe.AtLeastOnce(), store.RerunUnlessBegun: ledgertest.Marked(),
		store.Reconcile: dedupe.AtMostOnce(),
	}[mode]
}

// rig is the shared rig, with a cloud in place of its queue and its store.
type rig struct {
	*workertest.Rig

	cloud *cloud
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{Rig: workertest.NewRig(t)}
	ledgertest.Tuning(&r.Config.Ledger).ScanSegments = 2 // The table is small.
	r.Open = func() (queue.Source, store.Store) {
		if r.cloud == nil {
			return cmp.Or[queue.Source](r.Source, r.Queue), r.Store
		}
		return r.cloud.source(), withOwnBookmarks(r.cloud.records())
	}
	return r
}
