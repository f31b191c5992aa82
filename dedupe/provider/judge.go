package provider

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/httpstatus"
	"github.com/claimonce/claimonce/internal/wiretap"
)

// A Response is the provider's answer, as a [Judge] sees it.
type Response struct {
	Status int
	Header http.Header // nil if an SDK hides it
	Body   []byte      // without its gzip coding; nil if an SDK hides it
	Err    error       // the SDK's error, or nil
}

// A Mark says what an answer proves about the effect. It is [InDoubt], [dedupe.Permanent], [dedupe.Unavailable],
// [dedupe.NotCommitted], [dedupe.RetryWithNewKey] or [dedupe.Unknown].
type Mark = func(error) error

// InDoubt is the mark for an answer that proves nothing. The error stays plain, so the recovery decides what follows.
func InDoubt(err error) error { return err }

// A Judge says what one provider's answers mean. It returns nil for an answer whose status has its usual meaning.
//
//	bank := provider.Judge(func(r provider.Response) provider.Mark {
//		if r.Status == http.StatusServiceUnavailable {
//			return dedupe.Unavailable // This bank promises that nothing was booked.
//		}
//		return nil
//	})
//
// A judge also sees a 2xx, because some providers decline with one. Any mark turns that answer into an error.
// It is not asked about a call that got no answer. Its mark does not count if an earlier request has left.
// Several steps may call it at the same time.
type Judge func(Response) Mark

// Error is the function [Error] with this judge. Call it before you read the body: it reads the body for the judge, and
// puts it back for you. It does so even if err is set, because many SDKs return an error beside a readable response.
//
// The step is in doubt if the judge cannot get the whole body. That is so if the body was read before, breaks off,
// exceeds 1 MiB, or has another compression than gzip. If your client keeps the body to itself, use
// [Judge.StatusError].
func (j Judge) Error(ctx context.Context, resp *http.Response, err error) error {
	if resp == nil {
		return j.judge(ctx, Response{Err: err})
	}
	r := Response{Status: resp.StatusCode, Header: resp.Header, Err: err}
	if j == nil {
		return j.judge(ctx, r)
	}
	body, unread := peek(resp)
	if unread != nil {
		r.Err = errors.Join(fmt.Errorf("provider: status %d cannot be judged: %w", r.Status, unread), err)
		j = func(Response) Mark { return InDoubt }
	}
	r.Body = body
	return j.judge(ctx, r)
}

// StatusError is the function [StatusError] with this judge, which finds the SDK's error in [Response].Err.
func (j Judge) StatusError(ctx context.Context, status int, header http.Header, err error) error {
	return j.judge(ctx, Response{Status: status, Header: header, Err: err})
}

func (j Judge) judge(ctx context.Context, r Response) error {
	tap := wiretap.From(ctx)
	if r.Status >= http.StatusOK {
		tap.GotFinalStatus()
	}
	mark, err := j.markFor(r), r.Err
	if err == nil {
		if mark == nil && (r.Status == 0 || r.Status/100 == 2) {
			return nil
		}
		err = fmt.Errorf("provider: status %d", r.Status)
	}
	switch requests := tap.Counts(); {
	case r.Status == 0 && requests.NeverLeft() && clientHasReturned(err):
		// Unavailable alone would take the dial's timeout for a doubt.
		return dedupe.Unavailable(dedupe.NotCommitted(&wiretap.NeverLeftError{Err: err}))
	case mark == nil:
	case requests.Left == 0:
		err = fmt.Errorf("%w (this proves nothing, because net/http did not get the context of a step)", err)
	default:
		// The step overrules this mark if an earlier request has left. A mark that drops the error makes no success.
		if marked := mark(err); marked != nil {
			err = marked
		}
	}
	if delay := httpstatus.RetryAfter(r.Header); delay > 0 {
		return dedupe.RetryAfter(err, delay)
	}
	return err
}

// markFor returns nil for a success, for a call without an answer, and for a status that proves nothing.
func (j Judge) markFor(r Response) Mark {
	if r.Status == 0 {
		return nil
	}
	if j != nil {
		if mark := j(r); mark != nil {
			return mark
		}
	}
	switch r.Status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests:
		return dedupe.Unavailable
	case http.StatusBadRequest, http.StatusPaymentRequired, http.StatusUnprocessableEntity:
		if !asksForRetry(r.Header) {
			return dedupe.Permanent
		}
	}
	return nil
}

// asksForRetry reports whether the provider says that its refusal is not final.
// https://docs.stripe.com/error-low-level
// https://docs.adyen.com/development-resources/api-idempotency
func asksForRetry(header http.Header) bool {
	return header.Get("Retry-After") != "" ||
		strings.EqualFold(header.Get("Stripe-Should-Retry"), "true") ||
		strings.EqualFold(header.Get("X-Should-Retry"), "true") ||
		strings.EqualFold(header.Get("Transient-Error"), "true")
}
