package triage

import (
	"cmp"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A DeadLetterFilter selects which dead letters [Client.ReceiveDeadLetters] returns.
type DeadLetterFilter struct {
	Routing     OperationRouting // only dead letters for these operations; required
	Scope       Scope            // only dead letters in this scope
	Limit       int              // the maximum number of dead letters to return; default 50
	IdleTimeout time.Duration    // stop when no dead letter has arrived for this long; default 5 s
	Reasons     []string         // only dead letters with one of these reasons
	MessageIDs  []string         // only dead letters with one of these ids in the dead-letter queue

	// Keys keeps only the dead letters with one of these keys. An entry is an idempotency key, such as "order-17", or a
	// store id, which includes the tenant and the operation, such as "0:6:refundorder-17". An entry that parses as a
	// store id matches only that record, so a producer cannot choose a key that impersonates another record.
	Keys []string

	// OnlyKnownOperations excludes dead letters whose operation is not known. Set it if the operator is not allowed to
	// see every operation.
	OnlyKnownOperations bool
	// OnlyKnownTenants excludes dead letters that name no tenant, instead of matching their keys against the records of
	// Scope.Tenant. Set it if the operator is not allowed to see every tenant, because two tenants can use one key.
	OnlyKnownTenants bool
}

func (f DeadLetterFilter) matches(key dedupe.Key, m *queue.Message) bool {
	if key.Operation == "" {
		return f.matchesUnknownOperation(key, m)
	}
	_, err := store.ParseStoreID(key.ID)
	return f.Scope.Contains(key) && slices.Contains(f.Routing.Operations, key.Operation) &&
		(len(f.Reasons) == 0 || slices.Contains(f.Reasons, m.DeadLetterReason)) &&
		(len(f.MessageIDs) == 0 || slices.Contains(f.MessageIDs, m.ID)) &&
		(len(f.Keys) == 0 || slices.Contains(f.Keys, key.StoreID()) || err != nil && slices.Contains(f.Keys, key.ID))
}

// matchesUnknownOperation reports whether a dead letter whose operation is not known would match under any of the
// filter's operations. A dead letter whose Operation-Name is not in Routing most likely belongs to a different
// operation, so it does not match. The exception is a name that the worker had no route for either, because otherwise
// no filter would ever find that dead letter.
func (f DeadLetterFilter) matchesUnknownOperation(key dedupe.Key, m *queue.Message) bool {
	if f.OnlyKnownOperations || hasOperationName(m) && !lacksRoute(m) {
		return false
	}
	return slices.ContainsFunc(f.Routing.Operations, func(operation string) bool {
		key.Operation = operation
		return operation != "" && f.matches(key, m)
	})
}

// IsKeyMissing reports whether one of f.Keys selects none of the batch's dead letters.
func (f DeadLetterFilter) IsKeyMissing(b *DeadLetterBatch) bool { return len(f.MissingKeys(b)) > 0 }

// MissingKeys returns those of f.Keys that select none of the batch's dead letters.
func (f DeadLetterFilter) MissingKeys(b *DeadLetterBatch) []string {
	return slices.DeleteFunc(slices.Clone(f.Keys), func(key string) bool {
		f.Keys = []string{key}
		selected := func(l DeadLetter) bool { return f.matches(l.Record.Key, l.Message) }
		return slices.ContainsFunc(b.DeadLetters, selected)
	})
}

// mayHaveKey reports whether a dead letter that does not match could still have one of f.Keys. If SQS moved it, only
// the worker can read a key or a tenant that is not in the default attributes.
func (f DeadLetterFilter) mayHaveKey(m *queue.Message) bool {
	if len(f.Keys) == 0 || !(DeadLetter{Message: m}).WasMovedBySQS() {
		return false
	}
	key := newDeadLetterRecordLocator(f, m).partialKey
	key.Tenant = cmp.Or(key.Tenant, f.Scope.Tenant)
	if key.ID == "" {
		f.Keys = nil
	}
	return f.matches(key, m)
}

func hasOperationName(m *queue.Message) bool {
	name, _, _ := m.Attribute(queue.DefaultOperationAttribute)
	return name != ""
}
