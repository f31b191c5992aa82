// Package httpoutcome says what an HTTP response tells about its request's side effect. The middleware reads its
// handlers' responses with it, and the client reads the server's, so the two cannot disagree.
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
	HeaderProblem  = "Idempotency-Problem" // holds the problem's code, whatever the body's format
)

// A RequestOutcome says whether a request took effect, as far as its response shows.
type RequestOutcome uint8

// The outcomes.
const (
	Unknown      RequestOutcome = iota // The request may have taken effect.
	Completed                          // The request took effect.
	Declined                           // The request had no side effect, and a repeat would get the same response.
	NotCommitted                       // The request had no side effect, and a repeat may succeed.
	Redirected                         // The request had no side effect, and belongs at another address.
)

// A Classification is what [Classify] finds in a response.
type Classification struct {
	Outcome   RequestOutcome
	Retryable bool // The same request may get a better response soon.
	Replayed  bool // The server responded from the key's record.
}

// Classify interprets a response. It needs only the start of a long body.
func Classify(status int, header http.Header, body []byte) Classification {
	m := classifyStatus(status)
	if m.Outcome != Completed {
		code, advice := parseRetryHints(header, body)
		switch {
		case m.Outcome != Declined:
		case header.Get("Retry-After") != "", status == http.StatusConflict && isKeyInUseCode(code):
			// This 4xx is not final. An earlier request with the same key may still be running, and may succeed.
			m = Classification{Outcome: Unknown, Retryable: true}
		case code == "older_than_window": // The server may have forgotten the key, and an earlier success with it.
			m.Outcome = Unknown
		}
		if again, err := strconv.ParseBool(advice); err == nil {
			// A status that is usually final tells no outcome if the server asks for a retry.
			if again && !m.Retryable {
				m.Outcome = Unknown
			}
			m.Retryable = again
		}
	}
	if header.Get(HeaderReplayed) == "true" {
		m.Retryable = false
		m.Replayed = true
	}
	return m
}

// statusClientGone is nginx's and Connect's status for a canceled request. The cancellation may follow the side effect.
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

// isKeyInUseCode knows the codes of the middleware, of Stripe, and of Connect and Twirp.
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
		Error     struct{ Code string } // Stripe's form
	}
	_ = json.Unmarshal(text, &body) // Other formats give no hints.
	if strings.HasPrefix(h.Get("Content-Type"), "application/problem+json") {
		advice = string(body.Retryable)
	}
	return cmp.Or(h.Get(HeaderProblem), body.Code, body.Error.Code),
		cmp.Or(h.Get("Stripe-Should-Retry"), h.Get("X-Should-Retry"), h.Get("Transient-Error"), advice)
}

// ParseRetryAfter reads seconds or a date (RFC 9110, section 10.2.3). Anything else counts as 0.
func ParseRetryAfter(h http.Header) time.Duration {
	text := h.Get("Retry-After")
	if at, err := http.ParseTime(text); err == nil {
		now, err := http.ParseTime(h.Get("Date")) // The server's clock may differ from ours.
		if err != nil {
			now = time.Now()
		}
		return max(0, at.Sub(now))
	}
	seconds, _ := strconv.ParseInt(text, 10, 32) // A number out of range gives the nearest one in range.
	return time.Duration(max(0, seconds)) * time.Second
}
