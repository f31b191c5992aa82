package dedupe

import "github.com/claimonce/claimonce/store"

// Mode decides what happens when a worker dies or a handler returns a plain error.
// It has no default, because a wrong guess either pays twice or strands work.
type Mode = store.Mode

// The recovery modes.
const (
	// Rerun runs the handler again. Use it if the handler is idempotent, or writes only in the completion's
	// transaction.
	Rerun = store.Rerun
	// RerunUnlessBegun runs the handler again if it had begun no effect. Otherwise the outcome is unknown. Use it if
	// the handler calls [Operation.Begin] before each effect.
	RerunUnlessBegun = store.RerunUnlessBegun
	// Reconcile always treats the outcome as unknown. Use it if the handler has effects and does not call Begin.
	Reconcile = store.Reconcile
)
