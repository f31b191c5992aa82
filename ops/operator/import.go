package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// importCalls is how many keys are read or written at a time. One at a time, a million keys would take half a day.
const importCalls = 16

// An Import sorts the keys of operations that have ended by what the store knows about them. Lists keep their order.
type Import struct {
	// AsFailed says that the operations have failed without an effect. Otherwise they are done.
	AsFailed bool

	New       []dedupe.Key // They have no record, or [Desk.Import] has given them one.
	Completed int          // how many have a completed record already, from a run or from an earlier import
	Failed    int          // how many have a failed record already; only with AsFailed

	// Unfinished records can still run, so close each before any worker starts: with [VerbFail] if AsFailed is set, and
	// otherwise with [VerbResolve]. The failed record of a done operation counts, because a redrive can run it.
	Unfinished []store.Record
	Unreadable []Left // Their records are damaged, or from a newer version.
}

// Pace limits and shows the progress of a long run. The zero value does neither.
type Pace struct {
	// PerSecond is the most keys to handle in a second. Set it to leave the store's capacity to the workers.
	PerSecond float64
	// Progress feeds a progress bar. It is called after each key, by one goroutine at a time.
	Progress func()
}

// PlanImport reads the record of each key, and changes nothing. A repeated key counts once.
// A malformed key is an error, because the record of a misspelled key would protect nothing.
func (d *Desk) PlanImport(ctx context.Context, keys []dedupe.Key, pace Pace) (Import, error) {
	return d.planImport(ctx, Import{}, keys, pace)
}

// PlanFailedImport is [Desk.PlanImport] for operations that have failed without an effect, such as declined payments.
// Their messages and requests then get the failure, until a person allows a retry.
func (d *Desk) PlanFailedImport(ctx context.Context, keys []dedupe.Key, pace Pace) (Import, error) {
	return d.planImport(ctx, Import{AsFailed: true}, keys, pace)
}

func (d *Desk) planImport(ctx context.Context, plan Import, keys []dedupe.Key, pace Pace) (Import, error) {
	keys, err := d.distinctKeys(keys)
	if err != nil {
		return Import{}, err
	}
	found, err := pace.each(ctx, keys, func(key dedupe.Key) (finding, error) { return d.findingOf(ctx, key) })
	if err != nil {
		return Import{}, err
	}
	return plan.with(keys, found), nil
}

// Import records the new keys of a plan as done. Their messages and requests are then duplicates, whatever their body,
// and get no result. So import only operations whose steps have all happened. docs/restore.md is the guide.
// A plan of [Desk.PlanFailedImport] records its keys as failed instead.
//
// It never replaces a record. If a key has got one since the plan, the result sorts the key by that record. An imported
// record expires after the ledger's window, but not before 29 days: a worker runs a message of up to that age.
//
// Import first stores one audit entry for each operation. Each key then costs one write and one more entry.
// The result is also valid after an error, at which Import stops. To go on, make a new plan.
func (d *Desk) Import(ctx context.Context, plan Import, by Actor, pace Pace) (Import, error) {
	done := plan
	done.New = nil
	if err := by.check(); err != nil {
		return done, err
	}
	keys, err := d.distinctKeys(plan.New) // The caller may have made the plan by hand.
	if err != nil {
		return done, err
	}
	cfg := d.ledger().Config()
	cfg.Window = max(cfg.Window, rules.DefaultWindow)
	ledger, err := engine.New(d.ledger().Store(), cfg)
	if err != nil {
		return done, err
	}
	if err := d.announceImport(ctx, keys, by); err != nil {
		return done, err
	}
	event := rules.Override{Action: rules.ActionImport, Operator: by.Name, Reason: by.Reason, Failed: plan.AsFailed}
	found, err := pace.each(ctx, keys, func(key dedupe.Key) (finding, error) {
		_, err := decision.Write(ctx, ledger, d.Trail, store.Record{Key: key}, event, by.Reason)
		return d.afterWrite(ctx, key, err)
	})
	return done.with(keys, found), err
}

func (d *Desk) distinctKeys(keys []dedupe.Key) ([]dedupe.Key, error) {
	characters := keytext.Characters + d.ledger().Config().KeyCharacters // A key from a body may hold the former.
	seen := make(map[dedupe.Key]bool, len(keys))
	distinct := make([]dedupe.Key, 0, len(keys))
	for i, key := range keys {
		if err := key.Validate(characters); err != nil {
			return nil, fmt.Errorf("key number %d: %w", i+1, err)
		}
		if !seen[key] {
			seen[key] = true
			distinct = append(distinct, key)
		}
	}
	return distinct, nil
}

// announceImport needs no entry for each key. If a key's own entry is lost, its record still says who and why.
func (d *Desk) announceImport(ctx context.Context, keys []dedupe.Key, by Actor) error {
	announced := map[string]bool{}
	for _, key := range keys {
		if announced[key.Operation] {
			continue
		}
		announced[key.Operation] = true
		all := store.Record{Key: dedupe.Key{Operation: key.Operation}}
		if err := decision.Announce(ctx, d.Trail, by.Name, by.Reason, rules.ActionImport.String(), all); err != nil {
			return err
		}
	}
	return nil
}

// afterWrite says what has become of a key whose import returned err.
func (d *Desk) afterWrite(ctx context.Context, key dedupe.Key, err error) (finding, error) {
	if _, unaudited := errors.AsType[*audit.UnauditedError](err); err == nil || unaudited {
		return finding{kind: keyIsNew}, err
	}
	if !engine.IsAny(err, store.ErrConflict, store.ErrDamaged, store.ErrNewerSchema) {
		return finding{}, err
	}
	found, loadErr := d.findingOf(ctx, key)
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

func (d *Desk) findingOf(ctx context.Context, key dedupe.Key) (finding, error) {
	rec, err := d.Ledger.Load(ctx, key)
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
			if im.AsFailed && f.unfinished.State == store.StateFailed {
				im.Failed++
			} else {
				im.Unfinished = append(im.Unfinished, *f.unfinished)
			}
		case keyIsUnreadable:
			im.Unreadable = append(im.Unreadable, Left{keys[i], whyUnreadable})
		case keyNotHandled:
		}
	}
	return im
}

// each handles several keys at a time, and returns their findings in order. After an error it begins no further key.
// It lets the running calls end, because a write that is cut off may land without its audit entry.
func (p Pace) each(
	ctx context.Context, keys []dedupe.Key, handle func(dedupe.Key) (finding, error),
) ([]finding, error) {
	var (
		found   = make([]finding, len(keys))
		slots   = make(chan struct{}, importCalls)
		calls   sync.WaitGroup
		ending  sync.Mutex // guards errs and the calls of Progress
		errs    []error
		stopped atomic.Bool
	)
	began := time.Now()
	for i, key := range keys {
		p.waitForTurn(ctx, began, i)
		slots <- struct{}{}
		if stopped.Load() || ctx.Err() != nil {
			calls.Wait()
			return found, firstOrUnaudited(append(errs, context.Cause(ctx)))
		}
		calls.Go(func() {
			defer func() { <-slots }()
			var err error
			found[i], err = handle(key)
			ending.Lock()
			defer ending.Unlock()
			if err != nil {
				stopped.Store(true)
				errs = append(errs, err)
			} else if p.Progress != nil {
				p.Progress()
			}
		})
	}
	calls.Wait()
	return found, firstOrUnaudited(errs)
}

// waitForTurn counts from the beginning, because a sleep of a fraction of a millisecond takes much longer.
func (p Pace) waitForTurn(ctx context.Context, began time.Time, turn int) {
	if p.PerSecond > 0 {
		due := began.Add(time.Duration(float64(turn) / p.PerSecond * float64(time.Second)))
		retry.Sleep(ctx, time.Until(due))
	}
}

// firstOrUnaudited leaves out the later errors, which repeat the first. It keeps those that hold a missing audit entry.
func firstOrUnaudited(errs []error) error {
	var kept []error
	for i, err := range errs {
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); i == 0 || unaudited {
			kept = append(kept, err)
		}
	}
	return errors.Join(kept...)
}
