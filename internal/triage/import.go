package triage

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An import writes records for operations that have ended but that the store does not know, for example after it was
// restored from a backup. Without a record, a redelivered message would run again. The operator supplies a list of
// keys, previews it with PlanImport, and applies it with Import.

// An ImportPlan groups the operator's keys by what the store knows about them. Each group keeps the keys' order.
type ImportPlan struct {
	// AsTerminated says that the operations have ended unpaid, so their records become terminated.
	// Otherwise they are done.
	AsTerminated bool

	NewKeys    []dedupe.Key // They have no record, or [Client.Import] has given them one.
	Completed  int          // how many have a completed record already, from a run or from an earlier import
	Terminated int          // how many have a terminated record already; only with AsTerminated

	// Unresolved records are in another state than the import asks for, so decide each before any worker starts: with
	// [ActionTerminate] if AsTerminated is set, and otherwise with [ActionResolve]. A failed record counts too, because
	// it tells the requester that it is safe to order again. So does a terminated one that may still pay.
	Unresolved []store.Record
	Unreadable []SkippedRecord // Their records are corrupt, or from a newer version.
}

// PlanImport reads the record of each key, and changes nothing. A repeated key counts once.
// A malformed key is an error, because the record of a misspelled key would protect nothing.
func (c *Client) PlanImport(ctx context.Context, keys []dedupe.Key, opts RateAndProgressOptions) (ImportPlan, error) {
	return c.planImport(ctx, ImportPlan{}, keys, opts)
}

// PlanImportAsTerminated is [Client.PlanImport] for operations that have failed without a side effect, such as declined
// payments. Their messages and requests then run only if an operator allows a retry.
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
	found, err := mapConcurrently(ctx, opts, keys, func(key dedupe.Key) (importKeyClassification, error) {
		return c.classifyKeyForImport(ctx, key)
	})
	if err != nil {
		return ImportPlan{}, err
	}
	return plan.withClassifiedKeys(keys, found), nil
}

// Import records the new keys of a plan as done. Their messages and requests are then duplicates, whatever their body,
// and get no result. So import only operations whose steps have all happened. docs/restore.md is the guide.
// A plan of [Client.PlanImportAsTerminated] records its keys as terminated instead.
//
// It never replaces a record. If a key has got one since the plan, the result groups the key by that record. An
// imported record expires after the dedupe client's retention period (Window), but not before 29 days: a worker runs a
// message of up to that age. An import knows no recovery, so that Window must also cover the workers' key TTL.
//
// Import first stores one audit entry for each operation. Each key then costs one write and one more entry.
// The result is also valid after an error, at which Import stops. To go on, make a new plan.
func (c *Client) Import(
	ctx context.Context, plan ImportPlan, by Actor, opts RateAndProgressOptions,
) (ImportPlan, error) {
	done := plan
	done.NewKeys = nil
	if err := by.validate(); err != nil {
		return done, err
	}
	keys, err := c.distinctKeys(plan.NewKeys) // The caller may have made the plan by hand.
	if err != nil {
		return done, err
	}
	if err := c.auditImportIntent(ctx, keys, by); err != nil {
		return done, err
	}
	event := rules.OperatorOverride{
		Action: rules.ActionImport, Operator: by.Name, Reason: by.Reason, Terminated: plan.AsTerminated,
	}
	found, err := mapConcurrently(ctx, opts, keys, func(key dedupe.Key) (importKeyClassification, error) {
		_, err := c.writeDecision(ctx, store.Record{Key: key}, event, rules.ActionImport.String(), by.Reason)
		return c.classifyKeyAfterImport(ctx, key, err)
	})
	return done.withClassifiedKeys(keys, found), err
}

// auditImportIntent stores one audit entry per operation name before the import. One per key is not needed: if a key's
// later entry is lost, its record still says who imported it and why.
func (c *Client) auditImportIntent(ctx context.Context, keys []dedupe.Key, by Actor) error {
	audited := map[string]bool{}
	for _, key := range keys {
		if audited[key.Operation] {
			continue
		}
		audited[key.Operation] = true
		all := store.Record{Key: dedupe.Key{Operation: key.Operation}}
		if err := c.WriteIntentAuditEntry(ctx, by, rules.ActionImport.String(), all); err != nil {
			return err
		}
	}
	return nil
}

// classifyKeyAfterImport says what has become of a key whose import returned err.
func (c *Client) classifyKeyAfterImport(
	ctx context.Context, key dedupe.Key, err error,
) (importKeyClassification, error) {
	if wasDecisionWritten(err) {
		return importKeyClassification{status: keyIsNew}, err
	}
	if !engine.IsAnyError(err, store.ErrConflict, store.ErrCorrupt, store.ErrNewerSchema) {
		return importKeyClassification{}, err
	}
	found, loadErr := c.classifyKeyForImport(ctx, key)
	if found.status == keyIsNew { // The record in the way has expired since, so the key is still unprotected.
		return importKeyClassification{}, err
	}
	return found, loadErr
}

// An importKeyClassification is what is known about one key.
// It holds a record only if it must, because a list may have millions.
type importKeyClassification struct {
	status     importKeyStatus
	unresolved *store.Record
}

type importKeyStatus uint8

const (
	keyNotHandled importKeyStatus = iota
	keyIsNew
	keyIsCompleted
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
	return importKeyClassification{status: keyIsUnresolved, unresolved: &rec}, nil
}

// withClassifiedKeys adds each key by its classification.
func (p ImportPlan) withClassifiedKeys(keys []dedupe.Key, found []importKeyClassification) ImportPlan {
	p.Unresolved = slices.Clip(p.Unresolved) // The plan must keep its own lists.
	p.Unreadable = slices.Clip(p.Unreadable)
	for i, f := range found {
		switch f.status {
		case keyIsNew:
			p.NewKeys = append(p.NewKeys, keys[i])
		case keyIsCompleted:
			p.Completed++
		case keyIsUnresolved:
			if p.AsTerminated && f.unresolved.State == store.StateTerminated && !rules.IsTerminatedEarly(f.unresolved) {
				p.Terminated++
			} else {
				p.Unresolved = append(p.Unresolved, *f.unresolved)
			}
		case keyIsUnreadable:
			p.Unreadable = append(p.Unreadable, SkippedRecord{keys[i], reasonUnreadable})
		case keyNotHandled:
		}
	}
	return p
}
