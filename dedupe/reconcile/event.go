package reconcile

import (
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// Kind says what became of a record.
type Kind string

// Kinds of an [Event].
const (
	KindSettled      Kind = "settled"       // an answer was written: see State
	KindReturned     Kind = "returned"      // settled without a question: the handler's result was there, so it had returned without an error
	KindStillUnknown Kind = "still_unknown" // asked, and nobody knows yet; Err if the question failed
	KindHung         Kind = "hung"          // the question did not return when its context ended; its answer will be thrown away
	KindDiscarded    Kind = "discarded"     // the record changed while it was asked about, so that the answer was thrown away
	KindGivenUp      Kind = "given_up"      // asked for the last time: left to people, on the operators' list; each runner that meets it tells once
	KindListed       Kind = "listed"        // nobody came to run it again: put on the operators' list
	KindDispatched   Kind = "dispatched"    // messages of a completed operation were sent
	// KindNotSent: they could not be sent. Tried again, after a pause that doubles up to [Config].BackoffMax; but where Err wraps
	// [dedupe.ErrNoResult] or [dedupe.ErrSetup] this runner leaves them to people: a redelivery, or the next start, tries again.
	KindNotSent  Kind = "not_sent"
	KindError    Kind = "error"     // the store failed; tried again
	KindScanLate Kind = "scan_late" // all records cannot be looked through within [Config].ScanEvery: it takes about Took; at most once in a pass
)

func kinds() []Kind {
	return []Kind{
		KindSettled, KindReturned, KindStillUnknown, KindHung, KindDiscarded, KindGivenUp, KindListed, KindDispatched, KindNotSent, KindError, KindScanLate,
	}
}

// An Event is one thing that became of a record.
type Event struct {
	Kind      Kind
	Key       dedupe.Key
	State     dedupe.State  // of the record afterwards, as far as it is known
	Questions int           // how often it was asked about, this time included
	Took      time.Duration // of the question; of KindScanLate, of a look through all records
	Err       error         // of KindStillUnknown it may be Ask's own, and quote what it likes: the runner's log does not
}

// Counts are a runner's totals since it was made.
type Counts struct {
	Completed, Released, Failed int64 // settled, by what the answer was
	Returned                    int64 // settled as completed without a question
	StillUnknown                int64
	Hung                        int64 // questions that did not return in time; a part of StillUnknown
	HungNow                     int64 // of these, those that have not returned yet
	Discarded                   int64
	GivenUp                     int64
	Listed                      int64
	Dispatched, NotSent         int64
	Errors                      int64
}

type counters struct {
	byKind                      map[Kind]*atomic.Int64 // never changed
	completed, released, failed atomic.Int64
}

func newCounters() *counters {
	c := &counters{byKind: make(map[Kind]*atomic.Int64, len(kinds()))}
	for _, k := range kinds() {
		c.byKind[k] = &atomic.Int64{}
	}
	return c
}

func (c *counters) add(e Event) {
	c.byKind[e.Kind].Add(1)
	if e.Kind != KindSettled {
		return
	}
	switch e.State {
	case dedupe.StateCompleted:
		c.completed.Add(1)
	case dedupe.StateReleased:
		c.released.Add(1)
	case dedupe.StateFailed:
		c.failed.Add(1)
	case dedupe.StateAbsent, dedupe.StateInProgress, dedupe.StateUnknown: // no answer
	}
}

func (c *counters) of(kind Kind) int64 { return c.byKind[kind].Load() }

func (c *counters) counts() Counts {
	return Counts{
		Completed: c.completed.Load(), Released: c.released.Load(), Failed: c.failed.Load(), Returned: c.of(KindReturned),
		StillUnknown: c.of(KindStillUnknown) + c.of(KindHung), Hung: c.of(KindHung), Discarded: c.of(KindDiscarded), GivenUp: c.of(KindGivenUp),
		Listed: c.of(KindListed), Dispatched: c.of(KindDispatched), NotSent: c.of(KindNotSent), Errors: c.of(KindError),
	}
}

func (c Counts) minus(o Counts) Counts {
	c.Completed -= o.Completed
	c.Released -= o.Released
	c.Failed -= o.Failed
	c.Returned -= o.Returned
	c.StillUnknown -= o.StillUnknown
	c.Hung -= o.Hung
	c.Discarded -= o.Discarded
	c.GivenUp -= o.GivenUp
	c.Listed -= o.Listed
	c.Dispatched -= o.Dispatched
	c.NotSent -= o.NotSent
	c.Errors -= o.Errors
	return c
}
