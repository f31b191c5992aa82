package triage

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An import creates records for finished operations that are missing from the store, for example after a restore from a
// backup. Without a record, a redelivered message would run again. The operator supplies a list of keys, previews it
// with PlanImport, and applies it with Import.

// An ImportPlan groups the keys to import by the state of their records. Each group preserves the order of the keys.
type ImportPlan struct {
	// AsTerminated means that the operations finished without paying, so they are imported as terminated rather than
	// completed.
	AsTerminated bool

	NewKeys    []dedupe.Key // keys without a record or, in the result of [Client.Import], the keys imported
	Completed  int          // number of keys already completed, by a worker or by an earlier import
	Terminated int          // number of keys already terminated; counted only with AsTerminated

	// Unresolved holds the existing records whose state contradicts the import. Decide each one before starting any
	// worker, with [ActionTerminate] if AsTerminated is set and with [ActionResolve] otherwise. The list includes
	// failed records, because they tell the requester that it is safe to order again, and terminated records whose last
	// request may still take effect.
	Unresolved []UnresolvedRecord
	Unreadable []SkippedRecord // records that are corrupt or were written by a newer version
}

// An UnresolvedRecord holds what an operator needs to decide a record. Whole records would take a gigabyte for a list
// of 200,000 keys.
type UnresolvedRecord struct {
	Key      dedupe.Key
	State    dedupe.State
	Revision string // see [Client.OperatorVisibleRevision]
}

// PlanImport previews an import by reading the record of each key. It writes nothing and ignores repeated keys. A
// malformed key is an error, because a record under a misspelled key would not protect the real operation.
func (c *Client) PlanImport(ctx context.Context, keys []dedupe.Key, opts RateAndProgressOptions) (ImportPlan, error) {
	return c.planImport(ctx, ImportPlan{}, keys, opts)
}

// PlanImportAsTerminated is like [Client.PlanImport], but for operations that failed without a side effect, such as
// declined payments. After the import, their messages and requests run only if an operator allows a retry.
func (c *Client) PlanImportAsTerminated(
	ctx context.Context, keys []dedupe.Key, opts RateAndProgressOptions,
) (ImportPlan, error) {
	return c.planImport(ctx, ImportPlan{AsTerminated: true}, keys, opts)
}

func (c *Client) planImport(
	ctx context.Context, plan ImportPlan, keys []dedupe.Key, opts RateAndProgressOptions,
) (ImportPlan, error) {
	keys, err := c.distinctKeys(keys)
	if err != nil {
		return ImportPlan{}, err
	}
	classes, err := MapConcurrently(ctx, opts, keys, func(key dedupe.Key) (importKeyClassification, error) {
		return c.classifyKeyForImport(ctx, key)
	})
	if err != nil {
		return ImportPlan{}, err
	}
	return plan.withClassifiedKeys(keys, classes), nil
}

// Import records the plan's new keys as completed, or as terminated if the plan came from
// [Client.PlanImportAsTerminated]. Messages and requests for the completed keys are then treated as duplicates
// regardless of their body, and get no result, so import an operation as completed only if all of its steps took
// effect. See docs/restore.md.
//
// Import never replaces a record. If one was created after the plan was made, the result classifies the key by that
// record. An imported record is kept for the dedupe client's retention period (Window), but for at least 29 days,
// because workers run messages up to that age. Import does not know the workers' recovery strategy, so Window must
// also cover the time for which the provider remembers a downstream key.
//
// Import first stores one audit entry per operation name. Each key then costs one write and one more audit entry.
// Import stops at the first error, but its result is still valid. To continue, make a new plan.
func (c *Client) Import(
	ctx context.Context, plan ImportPlan, by Actor, opts RateAndProgressOptions,
) (ImportPlan, error) {
	result := plan
	result.NewKeys = nil
	if err := by.validate(); err != nil {
		return result, err
	}
	keys, err := c.distinctKeys(plan.NewKeys) // The caller may have made the plan by hand.
	if err != nil {
		return result, err
	}
	if err := c.auditImportIntent(ctx, keys, by); err != nil {
		return result, err
	}
	event := rules.OperatorOverride{
		Action: rules.ActionImport, Operator: by.Name, Reason: by.Reason, Terminated: plan.AsTerminated,
	}
	classes, err := MapConcurrently(ctx, opts, keys, func(key dedupe.Key) (importKeyClassification, error) {
		_, err := c.writeDecision(ctx, store.Record{Key: key}, event, rules.ActionImport.String(), by.Reason)
		return c.classifyKeyAfterImport(ctx, key, err)
	})
	return result.withClassifiedKeys(keys, classes), err
}

// auditImportIntent stores one audit entry per operation name before the import. One per key is not needed: if a key's
// own entry is lost, its record still shows who imported it and why.
func (c *Client) auditImportIntent(ctx context.Context, keys []dedupe.Key, by Actor) error {
	audited := map[string]bool{}
	for _, key := range keys {
		if audited[key.Operation] {
			continue
		}
		audited[key.Operation] = true
		rec := store.Record{Key: dedupe.Key{Operation: key.Operation}}
		if err := c.WriteIntentAuditEntry(ctx, by, rules.ActionImport.String(), rec); err != nil {
			return err
		}
	}
	return nil
}

// classifyKeyAfterImport classifies a key based on err, the result of the attempt to import it.
func (c *Client) classifyKeyAfterImport(
	ctx context.Context, key dedupe.Key, err error,
) (importKeyClassification, error) {
	if wasDecisionWritten(err) {
		return importKeyClassification{status: keyIsNew}, err
	}
	if !engine.IsAnyError(err, store.ErrConflict, store.ErrCorrupt, store.ErrNewerSchema) {
		return importKeyClassification{}, err
	}
	class, loadErr := c.classifyKeyForImport(ctx, key)
	if class.status == keyIsNew { // The conflicting record has since expired, so the key is still unprotected.
		return importKeyClassification{}, err
	}
	return class, loadErr
}

// An importKeyClassification is the import status of one key. It is small, because an import may have millions of
// keys.
type importKeyClassification struct {
	status     importKeyStatus
	unresolved *UnresolvedRecord // set for keyIsUnresolved and keyIsTerminated
}

type importKeyStatus uint8

const (
	keyNotHandled importKeyStatus = iota
	keyIsNew
	keyIsCompleted
	keyIsTerminated // and its last request can no longer take effect
	keyIsUnresolved
	keyIsUnreadable
)

func (c *Client) classifyKeyForImport(ctx context.Context, key dedupe.Key) (importKeyClassification, error) {
	rec, err := c.engine().Load(ctx, key)
	switch {
	case engine.IsAnyError(err, store.ErrCorrupt, store.ErrNewerSchema):
		return importKeyClassification{status: keyIsUnreadable}, nil
	case err != nil:
		return importKeyClassification{}, err
	case rec.State == store.StateAbsent:
		return importKeyClassification{status: keyIsNew}, nil
	case rec.Validate() != nil:
		return importKeyClassification{status: keyIsUnreadable}, nil //nolint:nilerr // The report names the key.
	case rec.State == store.StateCompleted:
		return importKeyClassification{status: keyIsCompleted}, nil
	}
	class := importKeyClassification{
		status: keyIsUnresolved, unresolved: &UnresolvedRecord{key, c.StateOf(rec), c.OperatorVisibleRevision(rec)},
	}
	if rec.State == store.StateTerminated && !rules.IsTerminatedEarly(&rec) {
		class.status = keyIsTerminated
	}
	return class, nil
}

// withClassifiedKeys returns a copy of p with each key added to the group that matches its classification.
func (p ImportPlan) withClassifiedKeys(keys []dedupe.Key, classes []importKeyClassification) ImportPlan {
	p.Unresolved = slices.Clip(p.Unresolved) // Don't append into the original plan's backing arrays.
	p.Unreadable = slices.Clip(p.Unreadable)
	for i, c := range classes {
		switch c.status {
		case keyIsNew:
			p.NewKeys = append(p.NewKeys, keys[i])
		case keyIsCompleted:
			p.Completed++
		case keyIsTerminated, keyIsUnresolved:
			if p.AsTerminated && c.status == keyIsTerminated {
				p.Terminated++
			} else {
				p.Unresolved = append(p.Unresolved, *c.unresolved)
			}
		case keyIsUnreadable:
			p.Unreadable = append(p.Unreadable, SkippedRecord{keys[i], reasonUnreadable})
		case keyNotHandled:
		}
	}
	return p
}
