package runbooks

import "github.com/claimonce/claimonce/internal/stdext/enum"

// A Scenario describes one consumer and the bounds of the model checker's search. The search tries every order of
// deliveries, faults and operators' commands on one key, and looks for a double payment or a false status.
type Scenario struct {
	Recovery Recovery
	Handler  HandlerKind

	// Decisions limits the operators' commands that change the record. Commands run as part of a restore don't count.
	Decisions int
	// Faults limits the deliveries that go wrong, and the payments that the provider declines later.
	Faults int

	WithKeyList bool            // An operator may list the key for a bulk command and later run it repeatedly.
	Restore     bool            // The store may be backed up once, and restored at any later time.
	Mistake     OperatorMistake // The zero value means that operators make no mistakes.

	// LateSearch keeps a payment out of the provider's search until maxLatency has passed, which is a separate event.
	// Operators trust the search results. LateSearch requires Lookup or Void and cannot be combined with Restore.
	LateSearch bool
}

// A Recovery is one of the recoveries that promise at most one effect.
type Recovery uint8

// The recoveries. The provider honors idempotency keys only under SameKey. Void is a Lookup that first makes the
// provider reject the key permanently.
const (
	SameKey Recovery = iota
	Lookup
	Void
	AtMostOnce
)

func (r Recovery) String() string { return enum.Name(r, "SameKey", "Lookup", "Void", "AtMostOnce") }

// A HandlerKind is the shape of the consumer's handler. A step is one recorded provider call.
type HandlerKind uint8

// The handlers.
const (
	Call     HandlerKind = iota // a single step named after the operation
	TwoSteps                    // a credit note, and then a transfer
)

func (h HandlerKind) String() string { return enum.Name(h, "Call", "TwoSteps") }

func (h HandlerKind) steps() []string {
	if h == Call {
		return []string{operation}
	}
	return []string{"note", "transfer"}
}

// An OperatorMistake is one instruction of the guides that the simulated operators ignore. The library cannot protect
// against such a mistake, so the search must find a violation, which shows that the instruction is necessary.
type OperatorMistake uint8

// The mistakes that an operator can make.
const (
	// Lies means that the operator claims that nothing took effect without having asked the provider.
	Lies OperatorMistake = iota + 1
	// IgnoresReorderWarning resends a failed request under a new key, without checking whether the customer has ordered
	// again.
	IgnoresReorderWarning
	// AllowsOrdersAfterList lets a customer order again while their key is on the list for a bulk retry.
	AllowsOrdersAfterList
	// AllowsManualPayAfterList pays by hand for an operation that an operator has stopped (terminated), although it is
	// on the list for a bulk retry.
	AllowsManualPayAfterList
	// IgnoresMayStillPay pays by hand after a termination, although the command warned that the operation may still
	// pay.
	IgnoresMayStillPay

	// ImportsDoubtAsFailure restores with a provider's statement that begins at the backup, trusts it alone, and counts
	// a dead letter with the reason permanent as proof that nothing was paid. An earlier version of the guide
	// recommended this.
	ImportsDoubtAsFailure
	// KeepsListAfterRestore runs a bulk command on a list that was made before the restore.
	KeepsListAfterRestore
	// KeepsWrongImportAfterRestore overlooks that the backup marks an unpaid key as done, and that the restore has lost
	// the termination that fixed this.
	KeepsWrongImportAfterRestore
	// FinishesTerminatedAfterRestore finishes a partially paid operation by hand although an operator had ended it.
	FinishesTerminatedAfterRestore
	// RetriesCompensatedAfterRestore allows the retry of a key whose payments were reversed, and whose record shows no
	// completed step.
	RetriesCompensatedAfterRestore
)
