package reconcile

import (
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

// An Event reports what happened to a record.
type Event struct {
	Kind      Kind
	Key       dedupe.Key
	State     store.State   // of the record afterwards, as far as it is known
	Found     bool          // the provider has the interrupted step; if State is retryable, the operation is half done
	Questions int           // how often it was asked about, this time included
	Took      time.Duration // how long the question or the scan took
	Err       error         // may come from a finder and quote a payload
}
