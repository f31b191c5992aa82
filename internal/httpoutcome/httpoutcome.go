// Package httpoutcome determines from an HTTP response whether the request took effect. The middleware and the client
// both use it to classify responses, so they always agree.
package httpoutcome

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Headers that the middleware sets.
const (
	HeaderReplayed = "Idempotent-Replayed"
	HeaderProblem  = "Idempotency-Problem" // carries the error code regardless of the body's format
)

// A RequestOutcome indicates whether a request took effect, judging by its response.
type RequestOutcome uint8

// Possible values of [RequestOutcome].
const (
	Unknown      RequestOutcome = iota // The request may have taken effect.
	Completed                          // The request took effect.
	Declined                           // The request had no side effect, and a retry would get the same response.
	NotCommitted                       // The request had no side effect, and a retry may succeed.
	Redirected                         // The request had no side effect and should be sent to a different URL.
)

// A Classification is the result of [Classify].
type Classification struct {
	Outcome   RequestOutcome
	Retryable bool // The failure may be transient, so the request is worth retrying.
	Replayed  bool // The server replayed the response stored for the idempotency key.
}

// Classify determines a request's outcome from its response. If the body is long, a prefix of it is sufficient.
func Classify(status int, header http.Header, body []byte) Classification {
	c := classifyStatus(status)
	if c.Outcome != Completed {
		code, advice := parseRetryHints(header, body)
		switch {
		case c.Outcome != Declined:
		case header.Get("Retry-After") != "", status == http.StatusConflict && isKeyInUseCode(code):
			// This 4xx is not final. An earlier request with the same key may still be running, and may succeed.
			c = Classification{Outcome: Unknown, Retryable: true}
		case code == "older_than_window": // An earlier request may have succeeded, but its record may have expired.
			c.Outcome = Unknown
		}
		if retry, err := strconv.ParseBool(advice); err == nil {
			// If the server asks for a retry despite a status that is normally final, don't trust the status.
			if retry && !c.Retryable {
				c.Outcome = Unknown
			}
			c.Retryable = retry
		}
	}
	if header.Get(HeaderReplayed) == "true" {
		c.Retryable = false
		c.Replayed = true
	}
	return c
}

// statusClientGone is the status that nginx and Connect use for a canceled request. The request may have taken effect
// before it was canceled.
const statusClientGone = 499

func classifyStatus(status int) Classification {
	switch status {
	case http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return Classification{Outcome: Redirected}
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired, http.StatusNotFound,
		http.StatusMethodNotAllowed, http.StatusRequestEntityTooLarge, http.StatusMisdirectedRequest:
		return Classification{Outcome: NotCommitted} // Gateways and routers send these without looking at the key.
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return Classification{Outcome: NotCommitted, Retryable: true}
	case statusClientGone:
		return Classification{Outcome: Unknown}
	case http.StatusInternalServerError, http.StatusBadGateway, http.StatusServiceUnavailable,
		http.StatusGatewayTimeout:
		return Classification{Outcome: Unknown, Retryable: true}
	}
	switch {
	case status < http.StatusBadRequest: // Handlers return 301, 302 or 303 after a side effect, to show a receipt.
		return Classification{Outcome: Completed}
	case status < http.StatusInternalServerError:
		return Classification{Outcome: Declined}
	}
	return Classification{Outcome: Unknown}
}

// isKeyInUseCode reports whether an error code means that another request with the same key is still pending. It
// recognizes the codes used by our middleware, Stripe, Connect and Twirp.
func isKeyInUseCode(code string) bool {
	codes := []string{"request_in_progress", "outcome_pending", "idempotency_key_in_use", "aborted"}
	return slices.Contains(codes, code)
}

// parseRetryHints returns the server's error code, and its advice on a retry: "true", "false" or "".
// The headers come from these providers:
//   - Stripe-Should-Retry: https://docs.stripe.com/error-low-level
//   - X-Should-Retry: https://docs.dodopayments.com/api-reference/idempotency
//   - Transient-Error: https://docs.adyen.com/development-resources/api-idempotency
func parseRetryHints(h http.Header, text []byte) (code, advice string) {
	var body struct {
		Code      string
		Retryable json.RawMessage
		Error     struct{ Code string } // Stripe's error format
	}
	_ = json.Unmarshal(text, &body) // A body in any other format simply yields no hints.
	if strings.HasPrefix(h.Get("Content-Type"), "application/problem+json") {
		advice = string(body.Retryable)
	}
	return cmp.Or(h.Get(HeaderProblem), body.Code, body.Error.Code),
		cmp.Or(h.Get("Stripe-Should-Retry"), h.Get("X-Should-Retry"), h.Get("Transient-Error"), advice)
}

// ParseRetryAfter returns the delay requested by the Retry-After header, which holds either a number of seconds or a
// date (RFC 9110, section 10.2.3). It returns 0 if the header is missing or invalid.
func ParseRetryAfter(h http.Header) time.Duration {
	text := h.Get("Retry-After")
	if at, err := http.ParseTime(text); err == nil {
		now, err := http.ParseTime(h.Get("Date")) // The server's clock may differ from ours.
		if err != nil {
			now = time.Now()
		}
		return max(0, at.Sub(now))
	}
	seconds, _ := strconv.ParseInt(text, 10, 32) // ParseInt clamps out-of-range values.
	return time.Duration(max(0, seconds)) * time.Second
}
