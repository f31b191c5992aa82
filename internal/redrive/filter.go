package redrive

import (
	"cmp"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Filter selects which dead letters [Client.ReceiveDeadLetters] returns.
type Filter struct {
	Routing     OperationRouting // only dead letters for these operations; required unless AnyOperation is set
	Scope       triage.Scope     // only dead letters in this scope
	Limit       int              // the maximum number of dead letters to return; default 50
	IdleTimeout time.Duration    // stop when no dead letter has arrived for this long; default 5 s
	Reasons     []string         // only dead letters with one of these reasons
	MessageIDs  []string         // only dead letters with one of these ids in the dead-letter queue

	// Keys keeps only the dead letters with one of these keys. An entry is an idempotency key, such as "order-17", or a
	// store id, which includes the tenant and the operation, such as "0:6:refundorder-17". An entry that parses as a
	// store id matches only that record, so a producer cannot choose a key that impersonates another record.
	Keys []string

	// MatchLastError, if set, keeps only the dead letters whose [DeadLetter.OwnLastError] it accepts. It must reject
	// "", which means that the dead letter has no error of its own.
	MatchLastError func(lastError string) bool

	// AnyOperation selects the dead letters of every operation, and takes an Operation-Name that Routing does not map
	// as the name of an operation. Set it only to list dead letters, because the worker may route that name elsewhere.
	AnyOperation bool
	// OnlyKnownOperations excludes dead letters whose operation is not known. Set it if the operator is not allowed to
	// see every operation.
	OnlyKnownOperations bool
	// OnlyKnownTenants excludes dead letters that name no tenant, instead of matching their keys against the records of
	// Scope.Tenant. Set it if the operator is not allowed to see every tenant, because two tenants can use one key.
	OnlyKnownTenants bool
}

// StoredNames converts the keys and store ids that an operator typed to [Filter].Keys. See [StoredID].
func StoredNames(typed []string) []string {
	names := slices.Clone(typed)
	for i, name := range names {
		if _, err := store.ParseStoreID(name); err != nil {
			names[i] = triage.StoredID(name)
		}
	}
	return names
}

// operationOf returns the operation that m's attributes name, or "" if they name none.
func (f Filter) operationOf(m *queue.Message) string {
	routing := f.Routing
	name, _, _ := m.Attribute(queue.DefaultOperationAttribute)
	if f.AnyOperation && (dedupe.Key{Operation: name, ID: "-"}).Validate() == nil { // A producer can send any bytes.
		routing.Operations = []string{name}
	}
	return OperationOfMessage(routing, m)
}

// IsLimitReached reports whether the poll stopped at f.Limit, so that more dead letters may match.
func (f Filter) IsLimitReached(b *Batch) bool {
	return len(b.DeadLetters) >= f.Limit
}

// IsNarrowed reports whether f selects dead letters by more than their operation and tenant.
func (f Filter) IsNarrowed() bool {
	return len(f.Keys)+len(f.Reasons)+len(f.MessageIDs) > 0 || f.MatchLastError != nil
}

// expectedReads estimates how many of a queue's dead letters a poll will read. f.Limit counts only those that match, so
// a poll that selects some of them may have to read them all.
func (f Filter) expectedReads(queued int64) int64 {
	if f.IsNarrowed() {
		return queued
	}
	return min(queued, int64(f.Limit))
}

// IsKeyMissing reports whether one of f.Keys selects none of the batch's dead letters.
func (f Filter) IsKeyMissing(b *Batch) bool { return len(f.missingKeys(b)) > 0 }

// MissingKeysAndIDs returns those of f.Keys and f.MessageIDs that select none of the batch's dead letters.
func (f Filter) MissingKeysAndIDs(b *Batch) []string {
	idOf := func(l DeadLetter) []string { return []string{l.Message.ID} }
	return append(f.missingKeys(b), missingNames(b, f.MessageIDs, idOf)...)
}

func (f Filter) missingKeys(b *Batch) []string {
	return missingNames(b, f.Keys, func(l DeadLetter) []string { return f.namesOf(l.Record.Key) })
}

// missingNames returns those of names that namesOf returns for none of the batch's dead letters.
func missingNames(b *Batch, names []string, namesOf func(DeadLetter) []string) []string {
	missing := newStringSet(names)
	for _, l := range b.DeadLetters {
		for _, name := range namesOf(l) {
			delete(missing, name)
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !missing[name] })
}

// namesOf returns the entries of f.Keys that would select key. If its operation is not known, the store id under any of
// the filter's operations does.
func (f Filter) namesOf(key dedupe.Key) (names []string) {
	if _, err := store.ParseStoreID(key.ID); err != nil {
		names = append(names, key.ID)
	}
	if key.Operation != "" {
		return append(names, key.StoreID())
	}
	for _, operation := range f.Routing.Operations {
		key.Operation = operation
		if f.Scope.Contains(key) {
			names = append(names, key.StoreID())
		}
	}
	return names
}

type stringSet map[string]bool

func newStringSet(items []string) stringSet {
	set := make(stringSet, len(items))
	for _, item := range items {
		set[item] = true
	}
	return set
}

func (s stringSet) contains(item string) bool { return s[item] }

// A deadLetterMatcher applies a filter. It keeps the keys and ids in sets, because an operator can name thousands.
type deadLetterMatcher struct {
	Filter

	keySet, idSet stringSet
}

func newDeadLetterMatcher(f Filter) deadLetterMatcher {
	return deadLetterMatcher{f, newStringSet(f.Keys), newStringSet(f.MessageIDs)}
}

// selects reports whether a previewed dead letter meets all of the filter's conditions.
func (f deadLetterMatcher) selects(l DeadLetter) bool {
	return f.wouldSelect(l, l.OwnLastError())
}

// wouldSelect reports whether l would meet all of the filter's conditions if lastError were its own.
func (f deadLetterMatcher) wouldSelect(l DeadLetter, lastError string) bool {
	if f.MatchLastError != nil && !f.MatchLastError(lastError) {
		return false
	}
	return f.matches(l.Record.Key, l.Message)
}

// matches reports whether m, if it has this key, meets the conditions that don't depend on its record.
func (f deadLetterMatcher) matches(key dedupe.Key, m *queue.Message) bool {
	if key.Operation == "" && !f.AnyOperation {
		return f.matchesUnknownOperation(key, m)
	}
	return f.Scope.Contains(key) && (f.AnyOperation || slices.Contains(f.Routing.Operations, key.Operation)) &&
		(len(f.Reasons) == 0 || slices.Contains(f.Reasons, m.DeadLetterReason)) &&
		(len(f.idSet) == 0 || f.idSet.contains(m.ID)) &&
		(len(f.keySet) == 0 || slices.ContainsFunc(f.namesOf(key), f.keySet.contains))
}

// matchesUnknownOperation reports whether a dead letter whose operation is not known would match under any of the
// filter's operations. A dead letter whose Operation-Name is not in Routing most likely belongs to a different
// operation, so it does not match. The exception is a name that the worker had no route for either, because otherwise
// no filter would ever find that dead letter.
func (f deadLetterMatcher) matchesUnknownOperation(key dedupe.Key, m *queue.Message) bool {
	if f.OnlyKnownOperations || hasOperationName(m) && !lacksRoute(m) {
		return false
	}
	return slices.ContainsFunc(f.Routing.Operations, func(operation string) bool {
		key.Operation = operation
		return operation != "" && f.matches(key, m)
	})
}

// mayHaveKey reports whether a dead letter that does not match could still have one of f.Keys. If SQS moved it, only
// the worker can read a key or a tenant that is not in the default attributes. Such a dead letter has no known last
// error, so MatchLastError rules it out whatever its key.
func (f deadLetterMatcher) mayHaveKey(m *queue.Message) bool {
	if len(f.Keys) == 0 || f.MatchLastError != nil || !(DeadLetter{Message: m}).WasMovedBySQS() {
		return false
	}
	key := newRecordLocator(f.Filter, m).partialKey
	key.Tenant = cmp.Or(key.Tenant, f.Scope.Tenant)
	if key.ID == "" {
		f.keySet = nil
	}
	return f.matches(key, m)
}

func hasOperationName(m *queue.Message) bool {
	name, _, _ := m.Attribute(queue.DefaultOperationAttribute)
	return name != ""
}
