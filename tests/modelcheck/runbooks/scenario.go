package runbooks

import "github.com/claimonce/claimonce/internal/std/enum"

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

// A Recovery selects how the consumer handles an interrupted provider call. Only strategies that guarantee at most one
// effect are modeled.
type Recovery uint8

// The recovery strategies. The provider honors idempotency keys only under SameKey. Void is a Lookup that first makes
// the provider reject the key permanently.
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
	// IgnoresReorderWarning means that the operator resends a failed request under a new key, without checking whether
	// the customer has ordered again.
	IgnoresReorderWarning
	// AllowsOrdersAfterList lets a customer order again while their key is on the list for a bulk retry.
	AllowsOrdersAfterList
	// AllowsManualPayAfterList means that the operator pays a terminated operation by hand while it is listed for a
	// bulk retry.
	AllowsManualPayAfterList
	// IgnoresMayStillPay means that the operator pays by hand after a termination, although the command warned that the
	// operation may still pay.
	IgnoresMayStillPay

	// ImportsDoubtAsFailure means that, after a restore, the operator checks only the payments made since the backup
	// and treats a dead letter with the reason "permanent" as proof that nothing was paid. An earlier version of the
	// guide recommended this.
	ImportsDoubtAsFailure
	// KeepsListAfterRestore runs a bulk command on a list that was made before the restore.
	KeepsListAfterRestore
	// KeepsWrongImportAfterRestore means that the restore brings back an unpaid key that was mistakenly imported as
	// completed, and the operator forgets to terminate it again.
	KeepsWrongImportAfterRestore
	// FinishesTerminatedAfterRestore finishes a partially paid operation by hand although an operator had ended it.
	FinishesTerminatedAfterRestore
	// RetriesCompensatedAfterRestore allows the retry of a key whose payments were reversed, and whose record shows no
	// completed step.
	RetriesCompensatedAfterRestore
)
