package dedupe

import (
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// Errors for callers. Match them with [errors.Is]. The brackets show how each text begins.
var (
	// ErrMissingKey ("idempotency_key_missing"): the message or request has no key where one is required. A retry
	// cannot help.
	ErrMissingKey = store.ErrMissingKey
	// ErrMalformedKey ("idempotency_key_malformed"): the key or its scope cannot be accepted. A retry cannot help.
	ErrMalformedKey = store.ErrMalformedKey
	// ErrKeyReuse ("idempotency_key_reuse"): the key was used for another request. A retry cannot help. Have a person
	// compare the two requests, because a new key pays twice if they mean the same.
	ErrKeyReuse = engine.ErrKeyReuse
	// ErrOtherRole ("operation_name_shared"): an HTTP route and a worker use the same operation name. A retry cannot
	// help.
	ErrOtherRole = engine.ErrOtherRole
	// ErrInProgress ("request_in_progress"): another attempt is running. Retry later: see [InProgressError].
	ErrInProgress = engine.ErrInProgress
	// ErrOutcomePending ("outcome_pending"): nobody knows yet whether the effect happened. Retry later, with the same
	// key.
	ErrOutcomePending = engine.ErrOutcomePending
	// ErrFailed ("operation_failed"): the operation failed for good: see [FailedError]. A retry cannot help.
	ErrFailed = engine.ErrFailed
	// ErrExhausted ("attempts_exhausted"): the operation has used up its attempts and needs attention. A later call
	// runs it again.
	ErrExhausted = engine.ErrExhausted
	// ErrNoResult ("completed_without_result"): the operation took effect, but its stored result does not fit the type
	// asked for, or its outgoing messages are lost. A retry cannot help, and must not be made with a new key.
	ErrNoResult = engine.ErrNoResult
	// ErrOlderThanWindow ("older_than_window"): the record of the operation's first run may have expired, so a run
	// could repeat the effect. A retry cannot help. See [CreatedAt].
	ErrOlderThanWindow = rules.ErrOlderThanWindow
	// ErrDeclined ("the step was declined"): the provider refused a [Step] for good, so the handler may compensate its
	// earlier steps.
	ErrDeclined = engine.ErrDeclined
	// ErrSkipped ("the step is skipped"): an earlier attempt fell back from this [Step] to another, so the handler must
	// do so again.
	ErrSkipped = engine.ErrSkipped
	// ErrRefused ("refused by the record's state"): the record's state does not allow the call.
	ErrRefused = rules.ErrRefused
	// ErrSetup ("set-up cannot work"): a person must fix something, such as a missing table, queue or permission.
	ErrSetup = store.ErrSetup
)

// Causes of a handler's cancelled context. [Step] returns the first two as well.
var (
	// ErrLeaseLost ("lease lost"): another worker, a reconciler or an operator has taken the operation.
	ErrLeaseLost = engine.ErrLeaseLost
	// ErrLeaseExpired ("lease expired"): the store was unreachable or slow until the lease ran out. The handler's
	// outcome still counts unless another worker has claimed the operation.
	ErrLeaseExpired = engine.ErrLeaseExpired
	// ErrDraining ("worker is draining"): the worker is stopping.
	ErrDraining = engine.ErrDraining
)

// An InProgressError says how long to wait for another attempt. It matches [ErrInProgress].
// Get it with errors.AsType[*dedupe.InProgressError]. It is a struct with one field:
//
//	RetryAfter time.Duration // the time left on the running attempt's lease
type InProgressError = engine.InProgressError

// A FailedError is the stored failure of an operation. It matches [ErrFailed].
// Get it with errors.AsType[*dedupe.FailedError]. It is a struct with these fields:
//
//	Reason   string // why the operation failed
//	HalfDone bool   // a person has failed it although a step had taken effect, so never repeat it with a new key
type FailedError = engine.FailedError

// A PanicError stands for a handler's panic. It counts as a plain error, because a panic proves nothing.
// Get it with errors.AsType[*dedupe.PanicError]. It is a struct with these fields:
//
//	Value any    // the argument of panic
//	Stack []byte // the goroutine's stack trace
type PanicError = engine.PanicError
