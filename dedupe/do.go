package dedupe

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/internal/jsonvalue"
)

// Do runs fn once for a key. Use it in a queue loop of your own, behind HTTP or gRPC, or for many operations in one
// message. The value of fn is stored as JSON, and a duplicate gets the stored value.
//
// Pass the request exactly as you received it. Do not encode a struct for it: a new field would turn a retry into
// another request, and encoding/json drops unexported fields and invalid text. The request must be JSON, unless
// [Config].Fingerprint has the format Raw.
//
// In a queue loop, log the error and act on [Reply].Next; examples/sqsloop is a complete loop. Other callers can
// match the error:
//   - Retry later: [ErrInProgress], [ErrOutcomePending], [ErrLeaseLost], [ErrLeaseExpired], errors of fn or the store.
//   - Do not retry: [ErrFailed], [ErrExhausted], [ErrKeyReuse], [ErrOtherRole], [ErrMissingKey], [ErrMalformedKey],
//     [ErrOlderThanWindow] (see [CreatedAt]), fingerprint.ErrMalformed.
//   - The operation took effect, but its stored value does not fit R, or its outgoing messages are lost: [ErrNoResult].
//
// If outgoing messages could not be sent, the operation has still taken effect. The next call sends them again.
func Do[R any](
	ctx context.Context, l *Ledger, key Key, request []byte,
	fn func(context.Context, *Operation) (R, error), opts ...Option,
) (Reply[R], error) {
	var o callOptions
	for _, opt := range opts {
		opt(&o)
	}
	if o.created != nil {
		if err := l.rules.CheckAge(*o.created, l.Now()); err != nil {
			return Reply[R]{Next: NextDeadLetter}, &Error{Op: "do", Key: key, Err: err}
		}
	}
	req, err := l.Request(key, request)
	if err != nil {
		return Reply[R]{Next: NextDeadLetter}, err
	}
	req.MessageID = o.messageID
	a, err := l.ClaimWithin(ctx, req, o.wait)
	switch {
	case err != nil:
		return Reply[R]{Next: nextIf(err, ErrMissingKey, ErrMalformedKey), RetryAfter: shortestRetry}, err
	case a.Outcome == OutcomeClaimed:
		return runClaimed(ctx, a.Operation, fn)
	case a.Outcome == OutcomeReplay:
		return replayed[R](ctx, l, a.Record)
	}
	reply := Reply[R]{Replayed: a.Replayed}
	reply.Next, reply.RetryAfter = nextAfterClaim(a, l.Now())
	return reply, a.Err(key)
}

func runClaimed[R any](
	ctx context.Context, op *Operation, fn func(context.Context, *Operation) (R, error),
) (reply Reply[R], err error) {
	s := op.Run(ctx, func(ctx context.Context, op *Operation) (Result, error) {
		v, err := fn(ctx, op)
		if err != nil {
			return Result{}, err
		}
		reply.Value = v
		return JSONResult(v), nil
	}, RunOptions{})
	if err := s.err(op.Key()); err != nil {
		reply.Next, reply.RetryAfter = nextAfterRun(s)
		return reply, err
	}
	err = reply.dispatch(ctx, op.ledger, s.Record)
	return reply, err
}

// dispatch sends the outgoing messages of a completed operation. Only then may its own message be deleted.
func (r *Reply[R]) dispatch(ctx context.Context, l *Ledger, rec Record) error {
	if _, err := l.Dispatch(ctx, rec, r.Replayed); err != nil {
		r.Next, r.RetryAfter = nextIf(err, ErrNoResult), shortestRetry
		return err
	}
	r.Next = NextDelete
	return nil
}

func replayed[R any](ctx context.Context, l *Ledger, rec Record) (Reply[R], error) {
	reply := Reply[R]{Replayed: true, Omitted: true}
	if err := reply.dispatch(ctx, l, rec); err != nil {
		return reply, err
	}
	res, err := l.Result(ctx, rec)
	if err != nil { // The caller may need the value, and a later read may get it.
		reply.Next, reply.RetryAfter = NextRetry, shortestRetry
		return reply, err
	}
	whole, wantsWhole := any(&reply.Value).(*Result)
	switch {
	case res.Omitted != "" || res.Unavailable:
	case wantsWhole:
		*whole, reply.Omitted = res, false
	case len(res.Body) > 0:
		if reply.Value, err = jsonvalue.Decode[R](res.Body); err != nil {
			err = fmt.Errorf("%w: the stored result does not fit the type asked for: %w", ErrNoResult, err)
			return reply, &Error{Op: "replay", Key: rec.Key, Err: err}
		}
		reply.Omitted = false
	}
	return reply, nil
}

// Err returns the answer as an error, or nil if there is an operation to run or a result to replay.
func (a Answer) Err(key Key) error {
	var err error
	switch a.Outcome {
	case OutcomeBusy:
		err = &InProgressError{RetryAfter: a.RetryAfter}
	case OutcomePending:
		err = ErrOutcomePending
	case OutcomeMismatch:
		err = ErrKeyReuse
		if a.otherRole {
			err = ErrOtherRole
		}
	case OutcomeFailed:
		err = &FailedError{Reason: a.Record.Reason}
	case OutcomeExhausted:
		err = ErrExhausted
	default:
		return nil
	}
	return &Error{Op: "claim", Key: key, Err: err}
}

// err is the error that Do returns for a run.
func (s Report) err(key Key) error {
	wrap := func(err error) error { return &Error{Op: "run", Key: key, Err: err} }
	switch {
	case s.Err != nil && s.HandlerErr == nil:
		// The effect happened, but was not recorded. A retry with the same key will find out more.
		return wrap(fmt.Errorf("%w: %w", ErrOutcomePending, s.Err))
	case s.Err != nil:
		return wrap(fmt.Errorf("%w: %w", s.Err, s.HandlerErr))
	case s.HandlerErr == nil:
		return nil
	case s.State == StateFailed:
		return wrap(fmt.Errorf("%w: %w", &FailedError{Reason: s.Record.Reason}, s.HandlerErr))
	case s.State == StateUnknown:
		return wrap(fmt.Errorf("%w: %w", ErrOutcomePending, s.HandlerErr))
	case s.Outcome == OutcomeExhausted:
		return wrap(fmt.Errorf("%w: %w", ErrExhausted, s.HandlerErr))
	}
	return wrap(s.HandlerErr)
}
