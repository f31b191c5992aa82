package outage

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A lookup function that can never find a payment, for example because the bank shortens its reference, would pay every
// lost response twice. This file keeps a few of the process's own successes, the samples, with which a reconciler tests
// the function before "not found" counts. A test can only delay a resend.

const (
	// minMissedSamples is how many samples a lookup function must miss, while it finds none, to count as blind. Fewer
	// may all have been reversed by the bank.
	minMissedSamples = 3
	maxSamples       = 6
	// maxFailedSearches in a row end the test, because each can take a whole LookupTimeout.
	maxFailedSearches = 3
	// samplesPerLag spaces the samples so that the oldest of maxSamples is older than MaxSearchLag, and a search that
	// keeps its promise shows it.
	samplesPerLag = 4
	// These are the minutes, at a [rules.Pace], for which a search for a sample is reused. Thousands of waits can end
	// together. A result that waiting won't change outlasts the time between a payment's lookups, or the samples could
	// use up a search's rate limit just before each of them.
	shortResultAge, longResultAge = 5, 90
)

// A sample is a step's success.
type sample struct {
	rules.Payment

	at       time.Time
	lookupID any // of the recovery under which the step ran
}

// overdue returns how long before now a healthy search would have shown s.
func (s sample) overdue(rec *store.Record, now time.Time) time.Duration {
	return now.Sub(s.at) - rec.Recovery.MaxLatency
}

// stepSamples holds the samples of one step.
type stepSamples struct {
	spaced   []sample // the first few, so that a new process is protected soon, and then one at intervals
	latest   sample   // a later success, if any, in case those were all reversed and the queue has gone quiet
	wasBlind bool     // the result of the last test
}

// A Lookup describes the lookup functions of a recovery.
type Lookup struct {
	ID                       any // tells recoveries apart
	MaxLatency, MaxSearchLag time.Duration
}

// NoteSuccess must be called only for a step that sent a request. Any other may have owed nothing, so no search would
// find it.
func (w Watch) NoteSuccess(p rules.Payment, under Lookup) {
	kind, interval := StepKind(p.Step), under.MaxSearchLag/samplesPerLag+under.MaxLatency
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.samples[kind] == nil {
		w.samples[kind] = &stepSamples{}
	}
	s := w.samples[kind]
	s.latest = sample{Payment: p, at: w.host.Now(), lookupID: under.ID}
	if n := len(s.spaced); n < minMissedSamples || s.latest.at.Sub(s.spaced[n-1].at) >= interval {
		s.spaced, s.latest = append(s.spaced[max(n+1-maxSamples, 0):], s.latest), sample{}
	}
}

// samplesOf returns the samples of a step, oldest first.
func (w Watch) samplesOf(step string) []sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.samples[StepKind(step)]
	switch {
	case s == nil:
		return nil
	case s.latest.at.IsZero():
		return slices.Clone(s.spaced)
	}
	return append(slices.Clone(s.spaced), s.latest)
}

// A LookupTest is the result of [Watch.TestLookup].
type LookupTest struct {
	Mark    rules.MarkMissed // the change to the record's mark
	IsBlind bool             // The record is marked after that change, so somebody must be alerted.
	Missed  store.Key        // the oldest sample that was missed, if any
	// MayOnlyLag is true if the samples that were missed are younger than MaxSearchLag. The search may then only be
	// behind, so the record should be held instead of counting a failed lookup.
	MayOnlyLag bool
}

// TestLookup searches for the samples of rec's interrupted step, and for the payments that rec names. If onlyID is not
// nil, it leaves out the samples of other recoveries. The result is meaningless if ctx is done.
func (w Watch) TestLookup(
	ctx context.Context, rec *store.Record, onlyID any, maxSearchLag time.Duration, find Finder,
) LookupTest {
	test := LookupTest{Mark: rules.MarkMissed{Owner: rec.Lease.Owner}}
	step, _ := rec.InterruptedStep()
	samples := slices.DeleteFunc(w.samplesOf(step.Name), func(s sample) bool {
		return s.overdue(rec, w.host.Now()) <= 0 || onlyID != nil && s.lookupID != onlyID
	})
	if len(samples) < minMissedSamples && !rules.HasBlindLookup(rec) || w.searching.Lock(ctx) != nil {
		return test
	}
	defer w.searching.Unlock()
	if missed := w.testSamples(ctx, rec, samples, maxSearchLag, find); missed != nil {
		overdue := missed[0].overdue(rec, w.host.Now())
		test.Missed, test.MayOnlyLag = missed[0].Key, overdue <= maxSearchLag
		if overdue > min(maxSearchLag, maxLag) {
			test.Mark.Missed, test.IsBlind = nearestAfter(rec, missed), true
		}
	}
	for _, named := range rules.MissedPayments(rec) {
		if w.searchFor(ctx, named, false, find).found {
			test.Mark.Found = named
			return test
		}
	}
	test.IsBlind = test.IsBlind || rules.HasBlindLookup(rec)
	return test
}

// testSamples returns the samples that find misses, provided that there are enough and that it finds none. The caller
// must hold w.searching.
func (w Watch) testSamples(
	ctx context.Context, rec *store.Record, samples []sample, maxSearchLag time.Duration, find Finder,
) []sample {
	if len(samples) < minMissedSamples {
		return nil
	}
	missed := w.missedSamples(ctx, rec, samples, maxSearchLag, find)
	if ctx.Err() != nil {
		return nil
	}
	isBlind := len(missed) >= minMissedSamples
	w.setBlind(samples[0].Step, isBlind)
	if !isBlind {
		return nil
	}
	for _, s := range missed { // Somebody may be repairing the search, and payments are waiting for that.
		w.searches[s.Payment].isSettled = false
	}
	return missed
}

// missedSamples returns the samples that find misses, or nil if it finds one. A failed search is no evidence.
func (w Watch) missedSamples(
	ctx context.Context, rec *store.Record, samples []sample, maxSearchLag time.Duration, find Finder,
) (missed []sample) {
	maps.DeleteFunc(w.searches, func(_ rules.Payment, s *searchResult) bool { return !s.isFresh(true, w.host.Pace()) })
	failures := 0
	for _, s := range samples { // The oldest comes first, because a lagging search shows it first.
		// An old result is reused only after a lookup of rec has failed, because the function may have turned blind.
		result := w.searchFor(ctx, s.Payment, rec.Reconcile.Attempts > 0, find)
		switch {
		case result.found, ctx.Err() != nil:
			return nil
		case result.failed:
			failures++
		default:
			result.isSettled = s.overdue(rec, w.host.Now())-time.Since(result.at) > maxSearchLag
			missed, failures = append(missed, s), 0
		}
		if failures == maxFailedSearches {
			break
		}
	}
	return missed
}

// nearestAfter returns the first samples that followed rec's call, or the last ones if none did. A search that is
// catching up shows an earlier payment too soon, and a later one is more likely to date from after a repair.
func nearestAfter(rec *store.Record, samples []sample) (nearest []rules.Payment) {
	first := slices.IndexFunc(samples, func(s sample) bool { return s.at.After(rec.Lease.HeartbeatAt) })
	if first < 0 {
		first = len(samples) - minMissedSamples
	}
	for _, s := range samples[first:min(first+minMissedSamples, len(samples))] {
		nearest = append(nearest, s.Payment)
	}
	return nearest
}

func (w Watch) setBlind(step string, isBlind bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples[StepKind(step)].wasBlind = isBlind
}

// WasBlind reports whether the lookup function for rec's interrupted step failed its last test in this process.
func (w Watch) WasBlind(rec *store.Record) bool {
	step, _ := rec.InterruptedStep()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.samples[StepKind(step.Name)]
	return s != nil && s.wasBlind
}

// A searchResult is the outcome of the last search for a payment that is known to have been made.
type searchResult struct {
	at            time.Time
	found, failed bool
	isSettled     bool // Waiting won't change the result, so it is reused for longResultAge.
}

func (s *searchResult) isFresh(reuseSettled bool, p rules.Pace) bool {
	if s.isSettled && reuseSettled {
		return time.Since(s.at) < p.Minutes(longResultAge)
	}
	return time.Since(s.at) < p.Minutes(shortResultAge)
}

// searchFor searches for p, unless the last result is still fresh. The caller must hold w.searching.
func (w Watch) searchFor(ctx context.Context, p rules.Payment, reuseSettled bool, find Finder) *searchResult {
	if last := w.searches[p]; last != nil && last.isFresh(reuseSettled, w.host.Pace()) {
		return last
	}
	_, foundID, err := find(ctx, p)
	found := foundID != ""
	result := &searchResult{at: time.Now(), found: found, failed: err != nil, isSettled: found}
	if ctx.Err() == nil {
		w.searches[p] = result
	}
	return result
}
