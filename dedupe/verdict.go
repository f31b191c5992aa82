package dedupe

import (
	"time"

	"github.com/claimonce/claimonce/internal/engine"
)

// NotCommitted says that the handler's last step had no effect and never will: the operation is released and may run
// again. Do not use it for timeouts, resets or cancelled contexts: they prove nothing. It returns nil if err is nil.
//
// An error speaks only of the last request. If your HTTP client or SDK repeats requests by itself, an earlier one may
// have paid. Then return the plain error, and neither NotCommitted, [Unavailable], [RetryWithNewKey] nor [Permanent].
func NotCommitted(err error) error { return engine.NotCommitted(err) }

// Unavailable is [NotCommitted] for a provider that is down. The attempt is not counted, and a consumer waits until
// the provider is back. It returns nil if err is nil.
//
// A refused connection alone does not prove that nothing happened. [net/http.Transport] repeats a request with an
// Idempotency-Key header if a reused connection breaks, and reports only the last error. "Call the provider once" in
// docs/using.md has a client that never does.
//
// A call that timed out may have had its effect. So if err wraps a timeout or a broken connection, or is joined with
// one, the [Mode] treats it as a plain error. If the mode allows a retry, the attempt is still not counted. Only the
// standard library's errors are recognised: join any other, such as a status 504, with [context.DeadlineExceeded].
func Unavailable(err error) error { return engine.Unavailable(err) }

// RetryWithNewKey is [NotCommitted] for a refusal that the provider stores under the idempotency key, and would repeat
// to every retry. It says that no step of the operation has had an effect. The next attempt gets new downstream keys.
//
// The keys stay the same if an earlier attempt may have had an effect, or if another step is still open. It returns nil
// if err is nil.
func RetryWithNewKey(err error) error { return engine.RetryWithNewKey(err) }

// Permanent says that this attempt had no effect and that no retry can help, for example after a declined card.
// The operation fails for good, and duplicates get the same failure. It returns nil if err is nil.
//
// If an earlier attempt may have had an effect, the operation cannot count as failed. It is dead-lettered, and put on
// the attention list for a person.
func Permanent(err error) error { return engine.Permanent(err) }

// Unknown says that nobody can know whether the effect happened: the operation becomes unknown and is reconciled,
// never run again blindly. It returns nil if err is nil.
func Unknown(err error) error { return engine.Unknown(err) }

// RetryAfter asks for a delay before the next attempt. It says nothing about the effect: the wrapped error decides
// that. It returns nil if err is nil.
func RetryAfter(err error, delay time.Duration) error { return engine.RetryAfter(err, delay) }
