package operator

import (
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/audit"
)

// A Desk holds everything that an operator works with. Only Ledger is required.
// A Desk is safe for concurrent use as long as its fields do not change.
type Desk struct {
	Ledger *dedupe.Ledger
	// Trail stores the audit entries of all decisions, in place of the ledger's Observe callback.
	// It must be safe for concurrent use. A desk without a Trail is read-only.
	Trail audit.Sink
	// Archive reads the audit trail back.
	Archive audit.Reader
	// Queues are the queues or topics, by the name of their operation.
	// List a queue with several operations once, under any name, and give it a Routing.
	Queues map[string]Queue
	// Routing says which operations a queue carries, by its name in Queues. Default: the operation of that name.
	Routing map[string]Routing
}

func (d *Desk) ledger() *engine.Ledger { return (*engine.Ledger)(d.Ledger) }
