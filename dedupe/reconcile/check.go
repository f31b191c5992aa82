package reconcile

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/store"
)

// Check reports whether the runner can read the attention list, and can scan unless ScanEvery is [NeverScan].
// It reads one record of each. The error wraps [store.ErrSetup] if only a person can fix it.
func (r *Runner) Check(ctx context.Context) error { return r.alone().Check(ctx) }

// Check is [Runner.Check] for all runners.
func (g *Group) Check(ctx context.Context) error {
	first := g.first()
	try := func(q store.Query) error {
		return contained(func() error {
			_, err := first.ledger.List(ctx, q)
			return err
		})
	}
	var listErr, scanErr error
	if err := try(store.Query{Attention: true, Limit: 1}); err != nil {
		listErr = fmt.Errorf("reconcile: the attention list cannot be read, "+
			"so nobody would learn that an operation waits for a person: %w", err)
	}
	if first.cfg.ScanEvery == NeverScan {
		return listErr
	}
	if err := try(store.Query{Undispatched: true, Limit: 1}); err != nil {
		scanErr = fmt.Errorf("reconcile: the records cannot be scanned, "+
			"so nobody would find an operation whose worker and message are gone: %w", err)
	}
	return errors.Join(listErr, scanErr)
}
