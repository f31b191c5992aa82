package reconcile

import (
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Kind says what became of a record.
type Kind string

// Kinds of an [Event].
const (
	KindResolved     Kind = "resolved"      // an answer was written: see Found and State
	KindStillUnknown Kind = "still_unknown" // the question failed: see Err
	KindHung         Kind = "hung"          // the question ignored its timeout; its answer will be discarded
	KindDiscarded    Kind = "discarded"     // the record changed during the question, so the answer was discarded
	KindGivenUp      Kind = "given_up"      // left to people after the last question; each runner reports it once
	KindListed       Kind = "listed"        // left to people: nobody can be asked, or no message came: see State
	KindDispatched   Kind = "dispatched"    // messages of a completed operation were sent
	// KindNotSent means that outgoing messages could not be sent. The runner backs off and retries, unless Err wraps
	// [dedupe.ErrNoResult] or [dedupe.ErrSetup]. Then only a redelivery or a restart tries again.
	KindNotSent  Kind = "not_sent"
	KindError    Kind = "error"     // the store failed, or (reported once) a record is damaged or too new
	KindScanLate Kind = "scan_late" // the scan takes about Took, longer than ScanEvery; at most once per scan
)

func kinds() []Kind {
	return []Kind{
		KindResolved, KindStillUnknown, KindHung, KindDiscarded, KindGivenUp,
		KindListed, KindDispatched, KindNotSent, KindError, KindScanLate,
	}
}

// An Event reports what happened to a record.
type Event struct {
	Kind      Kind
	Key       dedupe.Key
	State     store.State   // of the record afterwards, as far as it is known
	Found     bool          // the provider has the interrupted step; if State is released, the operation is half done
	Questions int           // how often it was asked about, this time included
	Took      time.Duration // how long the question or the scan took
	Err       error         // may come from a finder and quote a payload
}

// Counts are a runner's totals since it was made.
type Counts struct {
	Completed           int64 // a LastStep was found
	Found               int64 // another step was found, and the handler must still do the rest
	Released            int64 // the step may run again: it was not found, or it relies on SameKey
	StillUnknown        int64
	Hung                int64 // questions that did not return in time; a part of StillUnknown
	HungNow             int64 // of these, those that have not returned yet
	Discarded           int64
	GivenUp             int64
	Listed              int64
	Dispatched, NotSent int64
	Errors              int64
}

type counters struct {
	byKind                     map[Kind]*atomic.Int64 // never changed
	completed, found, released atomic.Int64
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
	switch {
	case e.Kind != KindResolved:
	case e.State == store.StateCompleted:
		c.completed.Add(1)
	case e.Found:
		c.found.Add(1)
	default:
		c.released.Add(1)
	}
}

func (c *counters) of(kind Kind) int64 { return c.byKind[kind].Load() }

func (c *counters) counts() Counts {
	return Counts{
		Completed: c.completed.Load(), Found: c.found.Load(), Released: c.released.Load(),
		StillUnknown: c.of(KindStillUnknown) + c.of(KindHung), Hung: c.of(KindHung),
		Discarded: c.of(KindDiscarded), GivenUp: c.of(KindGivenUp),
		Listed: c.of(KindListed), Dispatched: c.of(KindDispatched), NotSent: c.of(KindNotSent), Errors: c.of(KindError),
	}
}

func (c Counts) minus(o Counts) Counts {
	c.Completed -= o.Completed
	c.Released -= o.Released
	c.Found -= o.Found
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
