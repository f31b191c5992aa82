package admin

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Import sorts the keys of operations that have ended by what the store knows about them. Lists keep their order.
type Import struct {
	// AsFailed says that the operations have ended unpaid, so their records become terminated. Otherwise they are done.
	AsFailed bool

	New        []dedupe.Key // They have no record, or [Client.Import] has given them one.
	Completed  int          // how many have a completed record already, from a run or from an earlier import
	Terminated int          // how many have a terminated record already; only with AsFailed

	// Unfinished records contradict the list, so close each before any worker starts: with [VerbTerminate]
	// if AsFailed is set, and otherwise with [VerbResolve]. A failed record counts, because it invites a new order.
	Unfinished []store.Record
	Unreadable []Skipped // Their records are damaged, or from a newer version.
}

// PlanImport reads the record of each key, and changes nothing. A repeated key counts once.
// A malformed key is an error, because the record of a misspelled key would protect nothing.
func (c *Client) PlanImport(ctx context.Context, keys []dedupe.Key, pace Pace) (Import, error) {
	return c.planImport(ctx, Import{}, keys, pace)
}

// PlanFailedImport is [Client.PlanImport] for operations that have failed without an effect, such as declined payments.
// Their messages and requests then run only if an operator allows a retry.
func (c *Client) PlanFailedImport(ctx context.Context, keys []dedupe.Key, pace Pace) (Import, error) {
	return c.planImport(ctx, Import{AsFailed: true}, keys, pace)
}

func (c *Client) planImport(ctx context.Context, plan Import, keys []dedupe.Key, pace Pace) (Import, error) {
	keys, err := c.distinctKeys(keys)
	if err != nil {
		return Import{}, err
	}
	found, err := each(ctx, pace, keys, func(key dedupe.Key) (finding, error) { return c.findingOf(ctx, key) })
	if err != nil {
		return Import{}, err
	}
	return plan.with(keys, found), nil
}

// Import records the new keys of a plan as done. Their messages and requests are then duplicates, whatever their body,
// and get no result. So import only operations whose steps have all happened. docs/restore.md is the guide.
// A plan of [Client.PlanFailedImport] records its keys as terminated instead.
//
// It never replaces a record. If a key has got one since the plan, the result sorts the key by that record. An imported
// record expires after the ledger's window, but not before 29 days: a worker runs a message of up to that age.
//
// Import first stores one audit entry for each operation. Each key then costs one write and one more entry.
// The result is also valid after an error, at which Import stops. To go on, make a new plan.
func (c *Client) Import(ctx context.Context, plan Import, by Actor, pace Pace) (Import, error) {
	done := plan
	done.New = nil
	if err := by.check(); err != nil {
		return done, err
	}
	keys, err := c.distinctKeys(plan.New) // The caller may have made the plan by hand.
	if err != nil {
		return done, err
	}
	if err := c.announceImport(ctx, keys, by); err != nil {
		return done, err
	}
	event := rules.Override{Action: rules.ActionImport, Operator: by.Name, Reason: by.Reason, Terminated: plan.AsFailed}
	found, err := each(ctx, pace, keys, func(key dedupe.Key) (finding, error) {
		_, err := c.write(ctx, store.Record{Key: key}, event, rules.ActionImport.String(), by.Reason)
		return c.afterWrite(ctx, key, err)
	})
	return done.with(keys, found), err
}

// announceImport needs no entry for each key. If a key's own entry is lost, its record still says who and why.
func (c *Client) announceImport(ctx context.Context, keys []dedupe.Key, by Actor) error {
	announced := map[string]bool{}
	for _, key := range keys {
		if announced[key.Operation] {
			continue
		}
		announced[key.Operation] = true
		all := store.Record{Key: dedupe.Key{Operation: key.Operation}}
		if err := c.Announce(ctx, by, rules.ActionImport.String(), all); err != nil {
			return err
		}
	}
	return nil
}

// afterWrite says what has become of a key whose import returned err.
func (c *Client) afterWrite(ctx context.Context, key dedupe.Key, err error) (finding, error) {
	if wasWritten(err) {
		return finding{kind: keyIsNew}, err
	}
	if !engine.IsAny(err, store.ErrConflict, store.ErrDamaged, store.ErrNewerSchema) {
		return finding{}, err
	}
	found, loadErr := c.findingOf(ctx, key)
	if found.kind == keyIsNew { // The record in the way has expired since, so the key is still unprotected.
		return finding{}, err
	}
	return found, loadErr
}

// A finding is what is known about one key. It holds a record only if it must, because a list may have millions.
type finding struct {
	kind       keyKind
	unfinished *store.Record
}

type keyKind uint8

const (
	keyNotHandled keyKind = iota
	keyIsNew
	keyIsCompleted
	keyIsUnfinished
	keyIsUnreadable
)

func (c *Client) findingOf(ctx context.Context, key dedupe.Key) (finding, error) {
	rec, err := c.Ledger.Load(ctx, key)
	switch {
	case engine.IsAny(err, store.ErrDamaged, store.ErrNewerSchema):
		return finding{kind: keyIsUnreadable}, nil
	case err != nil:
		return finding{}, err
	case rec.State == store.StateAbsent:
		return finding{kind: keyIsNew}, nil
	case rec.Validate() != nil:
		return finding{kind: keyIsUnreadable}, nil //nolint:nilerr // The report names the key.
	case rec.State == store.StateCompleted:
		return finding{kind: keyIsCompleted}, nil
	}
	return finding{kind: keyIsUnfinished, unfinished: &rec}, nil
}

// with adds each key by its finding.
func (im Import) with(keys []dedupe.Key, found []finding) Import {
	im.Unfinished = slices.Clip(im.Unfinished) // The plan must keep its own lists.
	im.Unreadable = slices.Clip(im.Unreadable)
	for i, f := range found {
		switch f.kind {
		case keyIsNew:
			im.New = append(im.New, keys[i])
		case keyIsCompleted:
			im.Completed++
		case keyIsUnfinished:
			if im.AsFailed && f.unfinished.State == store.StateTerminated {
				im.Terminated++
			} else {
				im.Unfinished = append(im.Unfinished, *f.unfinished)
			}
		case keyIsUnreadable:
			im.Unreadable = append(im.Unreadable, Skipped{keys[i], whyUnreadable})
		case keyNotHandled:
		}
	}
	return im
}
