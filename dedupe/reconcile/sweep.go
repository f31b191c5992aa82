package reconcile

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// A sweepPosition says where the last sweep stopped. Without it, short sweeps would never cover a large table.
type sweepPosition struct {
	List  reading               `json:"list"`
	Last  listCount             `json:"last"`  // of the last whole reading of the lists
	After map[string]dedupe.Key `json:"after"` // each operation's last unknown outcome that a sweep has got to

	Began  time.Time `json:"began"`  // when the last scan began
	Left   int       `json:"left"`   // its remaining segments, which are the last ones; 0 if it is complete
	Page   string    `json:"page"`   // the next page of the first of them
	Failed int       `json:"failed"` // how many sweeps could not read that page

	Count     map[string]abandoned `json:"count"` // these three are those of a position
	LastCount map[string]abandoned `json:"last_count"`
	LastEnded time.Time            `json:"last_ended"`
}

// Sweep is for a scheduled job with a deadline. It reads the attention list, and scans if ScanEvery has passed since
// the last scan began. It starts nothing in the last third of its time, and running out of time is no error.
//
// The next sweep goes on where this one stopped, in any process with the same operation, source and settings.
// The position is kept in a record, so each sweep costs one read and one write more than [Runner.RunOnce].
// Afterwards [Runner.Backlog] has the last whole count, of this sweep or an earlier one.
func (r *Runner) Sweep(ctx context.Context) error { return r.alone().Sweep(ctx) }

// Sweep is [Runner.Sweep] for all runners.
func (g *Group) Sweep(ctx context.Context) error {
	mark := bookmarkOf[sweepPosition](g, "sweep")
	at, _, err := mark.load(ctx)
	if err != nil {
		return fmt.Errorf("reconcile: reading where the last sweep stopped: %w", err)
	}
	starting, cancel := shareOf(ctx, 2, 3)
	defer cancel()
	var working, listing sync.WaitGroup
	defer working.Wait()
	found := func(key dedupe.Key) error { return g.runnerOf(key).work(starting, ctx, &working, key) }
	var listErr error
	listing.Go(func() { listErr = g.sweepList(starting, ctx, &working, &at) }) // Neither may use up the other's time.
	scanErr := g.sweepTable(starting, &at, found)
	listing.Wait()
	(&scanner{Group: g, position: position{LastCount: at.LastCount, LastEnded: at.LastEnded}}).publish()
	var saveErr error
	if err := mark.save(ctx, at); err != nil && !errors.Is(err, store.ErrConflict) {
		saveErr = fmt.Errorf("reconcile: saving where the sweep stopped: %w", err)
	}
	return errors.Join(listErr, scanErr, saveErr)
}

// sweepList reads the lists for up to half of its time. Then it works on their records, and counts them.
// Work that has started runs on begun, and may outlast the call.
func (g *Group) sweepList(ctx, begun context.Context, working *sync.WaitGroup, at *sweepPosition) error {
	reading, cancel := shareOf(ctx, 1, 2)
	defer cancel()
	l := g.newReader()
	l.reading = at.List
	err := l.readAll(reading)
	outOfTime := reading.Err() != nil
	at.After = g.sweepRecords(ctx, begun, working, l, at.After)
	l.countUnknown()
	if err == nil {
		at.Last = l.finish()
	} else {
		g.show(at.Last)
	}
	at.List = l.reading
	if err == nil || outOfTime {
		return nil // The next sweep goes on from the bookmark.
	}
	return fmt.Errorf("reconcile: reading the attention list: %w", err)
}

// sweepRecords works on the records that l has met, until that is done or ctx ends.
// after is each operation's last unknown outcome that has had its turn.
func (g *Group) sweepRecords(
	ctx, begun context.Context, working *sync.WaitGroup, l *reader, after map[string]dedupe.Key,
) map[string]dedupe.Key {
	var starting, looking sync.WaitGroup
	last := make([]dedupe.Key, len(g.runners))
	for i, r := range g.runners { // No operation may use up the time of another.
		starting.Go(func() {
			last[i] = after[r.operation]
			unknown, others := r.pick(l.met[r], last[i], math.MaxInt)
			for n, key := range slices.Concat(unknown, others) {
				if r.work(ctx, begun, &looking, key) != nil {
					return
				}
				if n < len(unknown) {
					last[i] = key
				}
			}
		})
	}
	starting.Wait()
	looked, done := context.WithCancel(ctx)
	working.Go(func() {
		defer done()
		looking.Wait()
	})
	<-looked.Done()
	after = map[string]dedupe.Key{}
	for i, r := range g.runners {
		if last[i] != (dedupe.Key{}) {
			after[r.operation] = last[i]
		}
	}
	return after
}

// shareOf returns a context that ends after a share of the time that ctx has left.
func shareOf(ctx context.Context, parts, of int) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(of)*time.Duration(parts))
}

// sweepTable goes on with the last scan, or begins one if that is due. It reads until the scan or ctx ends.
func (g *Group) sweepTable(ctx context.Context, at *sweepPosition, f found) error {
	every, of := g.first().cfg.ScanEvery, g.first().tuning.ScanSegments
	now := g.first().ledger.Now()
	if every == NeverScan {
		return nil
	}
	// A schedule that has the same period may come a little early.
	if at.Left <= 0 && now.Sub(at.Began) >= every-every/10 {
		at.Began = now
		at.Left = of
		at.Page = ""
		at.Count = nil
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
	l := &scanner{Group: g, position: position{Segment: segment, Page: at.Page, Count: maps.Clone(at.Count)}}
	page, err := l.readPage(ctx, f)
	switch {
	case err == nil:
		at.Page = page.Next
		at.Failed = 0
		at.Count = l.Count
		_ = g.first().paced(ctx, page) // The caller notices that the time is over.
	case ctx.Err() != nil:
		return nil //nolint:nilerr // The next sweep goes on from the bookmark.
	default:
		at.Failed++
	}
	if err == nil && page.Next == "" || at.Failed >= maxTries {
		at.Left--
		at.Page = ""
		at.Failed = 0
	}
	if at.Left == 0 {
		at.LastCount = at.Count
		at.LastEnded = g.first().ledger.Now()
	}
	return err
}
