package client

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

type verdict struct {
	retry   bool // another attempt may help
	unknown bool // the operation may have taken effect, and no response has told
}

// judge applies the table in docs/client.md. doubt says that an earlier attempt left the outcome unknown.
func (a attempt) judge(doubt bool) verdict {
	if a.err != nil {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](a.err)
		return verdict{retry: !untrusted, unknown: true}
	}
	status := a.resp.StatusCode
	if status < 300 || a.resp.Header.Get("Idempotent-Replayed") == "true" {
		return verdict{unknown: status >= 500}
	}
	code, advice := a.hints()
	v := a.judgeStatus(code, doubt)
	if again, err := strconv.ParseBool(advice); err == nil {
		// A status that is usually final tells no outcome if the server asks for a retry.
		return verdict{retry: again, unknown: v.unknown || again && !v.retry}
	}
	return v
}

func (a attempt) judgeStatus(code string, doubt bool) verdict {
	switch status := a.resp.StatusCode; status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return verdict{retry: true, unknown: doubt}
	case http.StatusInternalServerError, http.StatusBadGateway, http.StatusServiceUnavailable,
		http.StatusGatewayTimeout:
		return verdict{retry: true, unknown: true}
	case http.StatusConflict: // Applications use 409 too. After a doubtful attempt, that attempt is the likely cause.
		inUse := doubt || a.resp.Header.Get("Retry-After") != "" ||
			code == "request_in_progress" || code == "outcome_pending" || code == "idempotency_key_in_use"
		return verdict{retry: inUse, unknown: inUse}
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired, http.StatusNotFound,
		http.StatusMethodNotAllowed, http.StatusRequestEntityTooLarge, http.StatusMisdirectedRequest:
		return verdict{unknown: doubt} // Gateways and routers send these without looking at the key.
	default:
		return verdict{unknown: status >= 500 || status < 400 && doubt || code == "older_than_window"}
	}
}

// hints returns the server's error code, and its advice on a retry: "true", "false" or "".
// docs/client.md names the source of each header.
func (a attempt) hints() (code, advice string) {
	var body struct {
		Code      string
		Retryable json.RawMessage
		Error     struct{ Code string } // Stripe's form
	}
	_ = json.Unmarshal(a.head, &body) // Other formats give no hints.
	h := a.resp.Header
	if strings.HasPrefix(h.Get("Content-Type"), "application/problem+json") {
		advice = string(body.Retryable)
	}
	return cmp.Or(body.Code, body.Error.Code),
		cmp.Or(h.Get("Stripe-Should-Retry"), h.Get("X-Should-Retry"), h.Get("Transient-Error"), advice)
}

// retryAfter reads seconds or a date (RFC 9110, section 10.2.3). Anything else counts as 0.
func (a attempt) retryAfter() time.Duration {
	if a.resp == nil {
		return 0
	}
	text := a.resp.Header.Get("Retry-After")
	if at, err := http.ParseTime(text); err == nil {
		now, err := http.ParseTime(a.resp.Header.Get("Date")) // The server's clock may differ from ours.
		if err != nil {
			now = time.Now()
		}
		return max(0, at.Sub(now))
	}
	seconds, _ := strconv.ParseInt(text, 10, 32) // A number out of range gives the nearest one in range.
	return time.Duration(max(0, seconds)) * time.Second
}
