package dedupe

import (
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
)

// A Reply is the answer of [Do]. Next, RetryAfter and Replayed are valid even if Do returns an error.
type Reply[R any] struct {
	// Value is the handler's value, or the stored copy of it. In a copy, numbers inside an interface are json.Number.
	Value R
	// Replayed says that the handler did not run: the record supplied the value or the failure.
	Replayed bool
	// Omitted says that the operation took effect, but Value is empty. For example, the value was too large to store,
	// or an operator resolved the operation without one.
	Omitted bool
	// Next says what to do with the message that asked for the operation.
	Next Next
	// RetryAfter is the time to wait if Next is [NextRetry]. It is at most an hour, unless the handler asked for more.
	RetryAfter time.Duration
}

// Next says what a queue loop does with a message after [Do].
type Next uint8

// The zero value keeps the message.
const (
	NextRetry      Next = iota // keep the message, and deliver it again after Reply.RetryAfter
	NextDelete                 // the operation took effect, now or earlier
	NextDeadLetter             // a retry cannot help until a person acts; the error says why
)

// Limits of the waits that Do suggests.
const (
	shortestRetry  = 30 * time.Second
	longestBackoff = 15 * time.Minute
	longestWait    = time.Hour
)

// nextIf dead-letters a message if err is one of the final errors. Never pass it a handler's error: that may wrap
// the refusal of another operation.
func nextIf(err error, final ...error) Next {
	if engine.IsAny(err, final...) {
		return NextDeadLetter
	}
	return NextRetry
}

// nextAfterRun is for a run that did not complete.
func nextAfterRun(s engine.Report) (Next, time.Duration) {
	switch fate := s.Fate(); {
	case fate == engine.FateUnrecorded:
		return NextRetry, shortestRetry
	case fate.Final():
		return NextDeadLetter, 0
	case s.Delay > 0:
		return NextRetry, s.Delay
	}
	backoff := retry.Doubled(shortestRetry, longestBackoff, max(s.Record.Attempt-1, 0))
	return NextRetry, backoff + retry.UpTo(backoff/10)
}

// nextAfterClaim is for a claim that gave nothing to run and no value to replay.
func nextAfterClaim(a engine.Answer, now time.Time) (Next, time.Duration) {
	if a.Fate().Final() {
		return NextDeadLetter, 0
	}
	// The wait doubles with each delivery, because a queue allows only so many receives.
	return NextRetry, min(max(a.RetryAfter, now.Sub(a.Record.ClaimedAt), shortestRetry), longestWait)
}
