package dedupe

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
)

// NotCommitted says that a step, or a handler, had no effect and never will. It may run again, but finished steps
// stay finished. Do not use it for timeouts, resets or cancelled contexts: they prove nothing. It returns nil if err is
// nil.
//
// An error speaks only of the last request. If your HTTP client or SDK repeats requests by itself, an earlier one may
// have paid. A [Step] notices that if net/http has its context. With any other client, return the plain error, and
// neither NotCommitted, [Unavailable], [RetryWithNewKey] nor [Permanent].
//
// These four are ignored if the error holds a gRPC status that gRPC itself can cause after the effect: Unavailable,
// DeadlineExceeded, Canceled, Internal, Unknown, ResourceExhausted or Unimplemented. The same goes for DataLoss.
// See https://grpc.io/docs/guides/status-codes/. The errors of connect-go and Twirp count alike.
// So while such a provider is down, the [Recovery] decides each call.
func NotCommitted(err error) error { return engine.NotCommitted(err) }

// Unavailable is [NotCommitted] for a provider that is down. A consumer keeps trying until the provider is back.
// It returns nil if err is nil.
//
// For 24 hours from the operation's first refusal, no such attempt is counted. After four hours the operation is on the
// attention list, until it succeeds. Both times start again when a step ends or a person decides. An HTTP request is
// neither counted nor listed, unless it is half done or in doubt.
//
// A refused connection alone does not prove that nothing happened, because a client reports only its last try.
// Let provider.Error choose the error of an HTTP call.
//
// A call that timed out may have had its effect. So if err wraps a timeout or a broken connection, or is joined with
// one, it counts as a plain error. If the [Recovery] allows a retry, the attempt is still not counted. Only the errors
// of the standard library and of gRPC are recognised, including gRPC's own code Unavailable. Join any other, such as a
// status 504, with [context.DeadlineExceeded].
func Unavailable(err error) error { return engine.Unavailable(err) }

// RetryWithNewKey is [NotCommitted] for a refusal that the provider stores under the idempotency key, and would repeat
// to every retry. Return it from a [Step]: that step then gets a new key. Outside a step it changes no key.
//
// The key stays the same if an earlier attempt of the step may have had an effect. It returns nil if err is nil.
func RetryWithNewKey(err error) error { return engine.RetryWithNewKey(err) }

// Permanent says that this attempt had no effect and that no retry can help, for example after a declined card.
// From a [Step], it declines that step. From a handler, it fails the operation for good, and duplicates get the same
// failure. It returns nil if err is nil.
//
// If a step has finished, or an earlier attempt may have had an effect, the operation cannot count as failed.
// It is dead-lettered, and put on the attention list for a person.
func Permanent(err error) error { return engine.Permanent(err) }

// GiveUp ends the operation for good, and then calls notify, which can tell the customer. The operation is stored as
// failed, its message is dead-lettered as given_up, and no duplicate runs. It returns nil if err is nil.
//
//	if consumer.LastAttempt(ctx, err) {
//		return "", dedupe.GiveUp(err, func(ctx context.Context) error { return mail.Sorry(ctx, r.Customer) })
//	}
//
// GiveUp says nothing about the effect: err decides that, so mark it as usual, for example with [NotCommitted].
// If this attempt or an earlier one may have had an effect, or if a step has finished, the operation is not given up.
// Then err counts as if it stood alone, and notify is not called.
//
// Tell the customer only in notify. Before that, the operation may have taken effect, or a crash may let it run again.
//
// notify may be nil. It is called at most once, after the handler has returned, and its context ends after 30 s.
// If it fails, the log and the dead letter say so. If the worker dies before it, the message is still dead-lettered.
func GiveUp(err error, notify func(ctx context.Context) error) error {
	return engine.GiveUp(err, notify)
}

// Unknown says that nobody can know whether the effect happened: the operation becomes unknown under every
// [Recovery], and waits for a finder or a person. It returns nil if err is nil.
func Unknown(err error) error { return engine.Unknown(err) }

// RetryAfter asks for a delay before the next attempt. It says nothing about the effect: the wrapped error decides
// that. A delay of more than 12 hours is cut to 12 hours. It returns nil if err is nil.
func RetryAfter(err error, delay time.Duration) error { return engine.RetryAfter(err, delay) }
