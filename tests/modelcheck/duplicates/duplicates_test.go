package duplicates_test

import (
	"fmt"
	"hash/maphash"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

const day = 24 * time.Hour

var (
	defaults = rules.Rules{
		Window: rules.DefaultWindow, Lease: time.Minute, MaxClockSkew: 5 * time.Second, MaxAttempts: 5,
	}
	absent = &store.Record{Key: store.Key{Operation: "refund", ID: "r"}}
	result = &store.Result{Body: []byte("1")}
)

// A mutant changes the event that extends a record, or returns nil to drop it.
type mutant func(rules.ExtendRetention) rules.Event

type worker struct {
	isRunning bool
	extension rules.ExtendRetention // pending if Finished is set
}

// A world is one state of the model. Its records are never modified, so a copy is independent.
type world struct {
	now     time.Time
	rec     *store.Record
	workers [2]worker

	datedAt       time.Time // of the request that ran last
	promisedUntil time.Time
	isRetryOwed   bool // An operator has allowed a retry.
	paidAgain     bool
}

type event struct {
	name  string
	apply func(*world)
}

func (w *world) apply(ev rules.Event) rules.Decision {
	d := defaults.Apply(w.rec, ev, w.now)
	if d.Write {
		d.Next.Revision = "written"
		if d.Next.Terminal() && !w.rec.Terminal() && d.Next.EndedAt.Equal(w.now) {
			w.promise(optionaltime.Latest(w.now, w.datedAt))
		}
		w.rec = d.Next
	}
	return d
}

func (w *world) promise(date time.Time) {
	w.promisedUntil = optionaltime.Latest(w.promisedUntil, date.Add(defaults.Window))
}

// acknowledge makes the promise to a duplicate. If the operation is running again, that run makes its own.
func (w *world) acknowledge(date time.Time) {
	if w.rec.Terminal() && date.Sub(w.rec.CreatedAt) >= day {
		w.promise(date)
	}
}

func (w *world) deliver(i int, offset time.Duration) {
	if w.workers[i] != (worker{}) {
		return
	}
	claim := rules.Claim{Owner: fmt.Sprint(i), Fingerprint: "f", Mode: store.NoRerun, DatedAt: w.now.Add(offset)}
	switch d := w.apply(claim); {
	case d.Outcome == outcome.Claimed:
		w.paidAgain = w.now.Before(w.promisedUntil) && !w.isRetryOwed
		w.workers[i].isRunning, w.isRetryOwed, w.datedAt = true, false, claim.DatedAt
	case defaults.NeedsExtension(d.Next, &claim, w.now):
		w.workers[i].extension = rules.ExtendRetention{DatedAt: claim.DatedAt, Finished: d.Next}
	default:
		w.acknowledge(claim.DatedAt)
	}
}

// finish ends the worker's attempt with end, or makes its extension.
func (w *world) finish(i int, end rules.Event, mutate mutant) {
	switch was := w.workers[i]; {
	case was.isRunning:
		w.apply(end)
	case was.extension.Finished != nil:
		if ev := mutate(was.extension); ev != nil {
			w.apply(ev)
		}
		if w.rec.State == store.StateAbsent {
			w.promise(was.extension.DatedAt)
		}
		w.acknowledge(was.extension.DatedAt)
	}
	w.workers[i] = worker{}
}

func workerEvents(i int, mutate mutant) (all []event) {
	for _, offset := range []time.Duration{-20 * day, 0, 40 * day} {
		name := fmt.Sprintf("worker %d receives %v", i, offset)
		all = append(all, event{name, func(w *world) { w.deliver(i, offset) }})
	}
	owner := fmt.Sprint(i)
	ends := []rules.Event{rules.Complete{Owner: owner, Result: result}, rules.FailPermanently{Owner: owner}}
	for _, end := range ends {
		all = append(all, event{
			fmt.Sprintf("worker %d extends or sends %s", i, end.Name()), func(w *world) { w.finish(i, end, mutate) },
		})
	}
	return all
}

func operatorEvents() (all []event) {
	override := func(a rules.OverrideAction) rules.Event {
		return rules.OperatorOverride{Action: a, Operator: "ann", NewOwner: "ann", Result: result}
	}
	for _, ev := range []rules.Event{
		override(rules.ActionImport), override(rules.ActionCorrectResult), override(rules.ActionErase),
		rules.Resolve{Operator: "ann", NewOwner: "ann", To: store.StateTerminated},
		rules.Resolve{Operator: "ann", NewOwner: "ann", To: store.StateCompleted},
	} {
		all = append(all, event{fmt.Sprintf("%+v", ev), func(w *world) {
			if defaults.IsExpired(*w.rec, w.now) || w.rec == absent {
				w.datedAt = time.Time{} // An import has no date.
			}
			w.apply(ev)
		}})
	}
	return append(all, event{"allow-retry", func(w *world) {
		w.isRetryOwed = w.apply(override(rules.ActionAllowRetry)).Write || w.isRetryOwed
	}})
}

func allEvents(mutate mutant) []event {
	all := append(append(workerEvents(0, mutate), workerEvents(1, mutate)...), operatorEvents()...)
	// The last duration ends within MaxClockSkew of an expiry, when a record still answers but may be deleted.
	for _, d := range []time.Duration{day / 2, 3 * day / 2, 14 * day, 28 * day, rules.DefaultWindow + 7*time.Second} {
		all = append(all, event{fmt.Sprint(d, " pass"), func(w *world) { w.now = w.now.Add(d) }})
	}
	return append(all, event{"the store deletes an expired record", func(w *world) {
		if !w.rec.ExpiresAt.IsZero() && !w.rec.ExpiresAt.After(w.now) {
			w.rec = absent
		}
	}})
}

// A stateKey holds everything that can influence the future. Times are relative to the clock, so that equal states at
// different times are explored once.
type stateKey struct {
	rec                    recordKey
	workers                [2]workerKey
	datedAt, promisedUntil time.Duration
	isRetryOwed            bool
}

type workerKey struct {
	isRunning bool
	datedAt   time.Duration
	finished  recordKey
}

type recordKey struct {
	state                                     store.State
	owner                                     string
	window, createdAt, expiresAt, lockedUntil time.Duration
	isImported, isErased, mayHaveEffect       bool
}

func (w *world) key() stateKey {
	of := func(rec *store.Record) recordKey {
		if rec == nil {
			return recordKey{}
		}
		return recordKey{
			rec.State, rec.Lease.Owner, rec.Window, rec.CreatedAt.Sub(w.now), rec.ExpiresAt.Sub(w.now),
			rec.Lease.LockedUntil.Sub(w.now), rec.Imported, rec.Result != nil && rec.Result.Omitted != "",
			rec.MayHaveUnrecordedEffect(),
		}
	}
	k := stateKey{
		rec: of(w.rec), datedAt: w.datedAt.Sub(w.now), promisedUntil: w.promisedUntil.Sub(w.now),
		isRetryOwed: w.isRetryOwed,
	}
	for i, worker := range w.workers {
		k.workers[i] = workerKey{worker.isRunning, worker.extension.DatedAt.Sub(w.now), of(worker.extension.Finished)}
	}
	return k
}

// A path is a state and the events that led to it.
type path struct {
	world

	last   *event
	parent *path
}

func (p *path) String() string {
	if p.parent == nil {
		return ""
	}
	return p.parent.String() + "\n\t" + p.last.name
}

// explore returns the shortest path to a second payment, or nil, and the number of states that it visited.
func explore(depth int, mutate mutant) (*path, int) {
	events, seen, seed := allEvents(mutate), map[uint64]bool{}, maphash.MakeSeed()
	level := []*path{{world: world{now: time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC), rec: absent}}}
	for left := depth - 1; left >= 0; left-- {
		var next []*path
		for _, from := range level {
			for i := range events {
				to := &path{world: from.world, last: &events[i], parent: from}
				events[i].apply(&to.world)
				if to.paidAgain {
					return to, len(seen)
				}
				// Storing only a hash, and no state of the last level, saves gigabytes.
				hash := maphash.Comparable(seed, to.key())
				if !seen[hash] && left > 0 {
					next = append(next, to)
				}
				seen[hash] = true
			}
		}
		level = next
	}
	return nil, len(seen)
}

func TestPaymentNeverRunsAgainWhileItsDuplicatesKeepArriving(t *testing.T) {
	t.Parallel()
	basetest.SkipIfShort(t)
	depth := basetest.UsualOrExhaustive(6, 8)
	bad, states := explore(depth, func(e rules.ExtendRetention) rules.Event { return e })
	if bad != nil {
		t.Fatalf("got a second payment after:%v", bad)
	}
	basetest.AddSummaryLine(t, "late duplicates: %d states in up to %d events", states, depth)
}

func TestModelCatchesABrokenExtension(t *testing.T) {
	t.Parallel()
	basetest.SkipUnlessLong(t)
	for name, mutate := range map[string]mutant{
		"no extension": func(rules.ExtendRetention) rules.Event { return nil },
		"a deleted record stays deleted": func(e rules.ExtendRetention) rules.Event {
			e.Finished = absent
			return e
		},
		"the extension falls short": func(e rules.ExtendRetention) rules.Event {
			e.DatedAt = e.DatedAt.Add(-3 * day)
			return e
		},
	} {
		if bad, _ := explore(7, mutate); bad == nil {
			t.Errorf("%s: got no second payment", name)
		}
	}
}
