package reconcile

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// A sweepPosition says where the last sweep stopped. Without it, short sweeps would never cover a large table.
type sweepPosition struct {
	Lists  []string  `json:"lists"`  // each runner's next page of the attention list
	Began  time.Time `json:"began"`  // when the last scan began
	Left   int       `json:"left"`   // its remaining segments, which are the last ones; 0 if it is complete
	Page   string    `json:"page"`   // the next page of the first of them
	Failed int       `json:"failed"` // how many sweeps could not read that page
}

// Sweep is for a scheduled job with a deadline. It reads the attention list, and scans if ScanEvery has passed since
// the last scan began. It starts nothing in the last third of its time, and running out of time is no error.
//
// The next sweep goes on where this one stopped, in any process with the same operation, source and settings.
// The position is kept in a record, so each sweep costs one read and one write more than [Runner.RunOnce].
func (r *Runner) Sweep(ctx context.Context) error { return r.alone().Sweep(ctx) }

// Sweep is [Runner.Sweep] for all runners.
func (g *Group) Sweep(ctx context.Context) error {
	mark := bookmarkOf[sweepPosition](g, "sweep")
	at, _, err := mark.load(ctx)
	if err != nil {
		return fmt.Errorf("reconcile: reading where the last sweep stopped: %w", err)
	}
	if len(at.Lists) != len(g.runners) {
		at = sweepPosition{Lists: make([]string, len(g.runners))}
	}
	starting := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		starting, cancel = context.WithTimeout(ctx, time.Until(deadline)/3*2)
		defer cancel()
	}
	var working, reading sync.WaitGroup
	defer working.Wait()
	found := func(key dedupe.Key) error { return g.runnerOf(key).work(starting, ctx, &working, key) }
	listErrs := make([]error, len(g.runners))
	for i, r := range g.runners { // No list and no scan may use up the time of another.
		reading.Go(func() { at.Lists[i], listErrs[i] = r.sweepList(starting, at.Lists[i], found) })
	}
	scanErr := g.sweepTable(starting, &at, found)
	reading.Wait()
	var saveErr error
	if err := mark.save(ctx, at); err != nil && !errors.Is(err, store.ErrConflict) {
		saveErr = fmt.Errorf("reconcile: saving where the sweep stopped: %w", err)
	}
	return errors.Join(errors.Join(listErrs...), scanErr, saveErr)
}

// sweepList reads the attention list from page on, and returns the page for the next sweep.
func (r *Runner) sweepList(ctx context.Context, page string, f found) (string, error) {
	err := contained(func() (err error) {
		page, err = r.list(ctx, page, math.MaxInt, f, &tally{})
		return err
	})
	if err == nil || ctx.Err() != nil {
		return page, nil //nolint:nilerr // The next sweep goes on from the bookmark.
	}
	return "", fmt.Errorf("reconcile: reading the attention list: %w", err) // The page itself may be at fault.
}

func (g *Group) sweepTable(ctx context.Context, at *sweepPosition, f found) error {
	every, of, now := g.first().cfg.ScanEvery, g.first().tuning.ScanSegments, g.first().ledger.Now()
	if every == NeverScan {
		return nil
	}
	// A schedule that has the same period may come a little early.
	if at.Left <= 0 && now.Sub(at.Began) >= every-every/10 {
		at.Began, at.Left, at.Page = now, of, ""
	}
	for at.Left > 0 && ctx.Err() == nil {
		segment := of - at.Left
		if err := g.sweepPage(ctx, segment, at, f); err != nil {
			return fmt.Errorf("reconcile: scanning segment %d of %d: %w", segment, of, err)
		}
	}
	if at.Left > 0 && now.Sub(at.Began) > every {
		took := float64(now.Sub(at.Began)) / float64(of-at.Left+1) * float64(of)
		g.report(context.WithoutCancel(ctx), Event{Kind: KindScanLate, Took: time.Duration(took)})
	}
	return nil
}

// sweepPage reads one page and moves the position. It skips the rest of a segment whose page fails in several sweeps.
func (g *Group) sweepPage(ctx context.Context, segment int, at *sweepPosition, f found) error {
	l := &scanner{Group: g, position: position{Segment: segment, Page: at.Page}}
	page, err := l.readPage(ctx, f)
	switch {
	case err == nil:
		at.Page, at.Failed = page.Next, 0
		_ = g.first().paced(ctx, page) // The caller notices that the time is over.
	case ctx.Err() != nil:
		return nil //nolint:nilerr // The next sweep goes on from the bookmark.
	default:
		at.Failed++
	}
	if err == nil && page.Next == "" || at.Failed >= samePage {
		at.Left, at.Page, at.Failed = at.Left-1, "", 0
	}
	return err
}
