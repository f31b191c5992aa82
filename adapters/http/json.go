package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/httpstatus"
	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/store"
)

// JSON protects a function that consumer.JSON would take too. Its value is sent as JSON with the given 2xx status.
// To choose status and headers for each response, return a [dedupe.Result]. A nil error completes the operation.
// See [Edge.Once] for operation and recovery. JSON panics if one of them or status is invalid.
//
// If T has a method Labels() map[string]string, its labels are stored with the claim, for people and finders.
// A body that does not fit T gets 400. A new key then stays unused.
//
// The errors of f mean what they mean on a queue, and clients never see their text:
//
//   - [dedupe.Permanent] gives 422 operation_failed, to duplicates too. Use [Fail] to tell the client more.
//   - [dedupe.NotCommitted] and [dedupe.Unavailable] give 503 not_committed. [dedupe.RetryAfter] sets Retry-After.
//   - Other errors give 500 handler_failed if the recovery allows a rerun, and 409 outcome_pending if not.
//
// Once a [dedupe.Step] has finished, no answer says that nothing happened. Permanent and a result with a 307, 308 or
// 4xx then give outcome_pending, and a person decides. If f has undone its steps, return a value that says so.
//
// For a webhook, neither Fail nor a result without a 2xx ends the operation: see [WebhookConfig].
func JSON[T, R any](
	e *Edge, operation string, recovery dedupe.Recovery, status int,
	f func(ctx context.Context, op *dedupe.Operation, v T) (R, error),
) http.Handler {
	if status/100 != 2 {
		panic(fmt.Errorf("edge: the status of %q is %d; use a 2xx status", operation, status))
	}
	rt, decode, labelsOf := e.route(operation, recovery, status), jsonvalue.Decoder[T](), engine.LabelsOf[T]()
	rt.prepare = func(ctx context.Context, x *exchange, body []byte) (engine.Request, engine.Handler, error) {
		req, err := x.request(body)
		if err != nil {
			return req, nil, err
		}
		v, err := decode(body)
		if err == nil && labelsOf != nil {
			req.SetLabels(labelsOf(v))
		}
		if err != nil {
			refuse, err := x.refuseBody(ctx, err)
			return req, refuse, err
		}
		return req, func(ctx context.Context, op *engine.Operation) (dedupe.Result, error) {
			value, err := f(context.WithValue(ctx, requestKey{}, x.r), (*dedupe.Operation)(op), v)
			if err != nil {
				return x.failed(ctx, err)
			}
			res := engine.JSONResult(value)
			res.Status = cmp.Or(res.Status, status)
			if e.cfg.Webhook != nil && res.Status >= http.StatusMultipleChoices {
				return res, x.refuseEvent(ctx, res)
			}
			return res, denial(op, res.Status)
		}, nil
	}
	return rt
}

// failed adds the response of a [Fail] to a function's error.
func (x *exchange) failed(ctx context.Context, err error) (dedupe.Result, error) {
	failure, ok := errors.AsType[*failError](err)
	if !ok {
		return dedupe.Result{}, err
	}
	res := failure.result(&x.cfg)
	if x.cfg.Webhook != nil && engine.IsPermanent(err) { // Beside a doubt, a Fail proves nothing.
		return res, x.refuseEvent(ctx, res)
	}
	return res, err
}

// denial keeps a result from being recorded if its status would deny a step that has, or may have, finished.
func denial(op *engine.Operation, status int) error {
	if status < 300 {
		return nil
	}
	outcome := httpstatus.Read(status, nil, nil).Outcome
	if outcome == httpstatus.Done || outcome == httpstatus.Unknown || !op.MayHaveEffect() {
		return nil
	}
	return dedupe.Permanent(statusError(status))
}

// refuseBody returns misfit if the key is unused. Otherwise the body may have fitted before a deployment, and a 400
// would hide a payment. So the record answers first, and the returned handler only refuses a rerun.
func (x *exchange) refuseBody(ctx context.Context, misfit error) (engine.Handler, error) {
	if rec, err := x.ledger.Load(ctx, x.key); err == nil && rec.State == store.StateAbsent {
		return nil, misfit
	}
	return func(ctx context.Context, _ *engine.Operation) (dedupe.Result, error) {
		res := badBody(misfit).result(&x.cfg)
		if x.cfg.Webhook != nil {
			return res, x.refuseEvent(ctx, res)
		}
		return res, dedupe.Permanent(misfit)
	}, nil
}

type requestKey struct{}

// Request gives a function behind [JSON] its request, for path values and headers. Elsewhere it returns nil.
// Do not use the request's body or context.
func Request(ctx context.Context) *http.Request {
	r, _ := ctx.Value(requestKey{}).(*http.Request)
	return r
}

// Fail returns a [dedupe.Permanent] error that [JSON] sends as a problem, to duplicates too.
// A status outside 4xx becomes 422. If a step or an OnRejected callback returns it, the client gets only
// operation_failed. So return it after the step, if the step's error matches [dedupe.ErrDeclined].
// For a webhook, Fail refuses only this delivery, and the next one runs the function again.
//
//	return Receipt{}, edge.Fail(http.StatusPaymentRequired, "card_declined", "The card has expired.")
func Fail(status int, code, detail string) error {
	if status/100 != 4 {
		status = http.StatusUnprocessableEntity
	}
	return dedupe.Permanent(&failError{problem{status: status, code: code, detail: detail}})
}

type failError struct{ problem }

func (e *failError) Error() string { return e.code }
