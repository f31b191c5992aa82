package client

import (
	"crypto/tls"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/internal/httpstatus"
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
	switch m := httpstatus.Read(status, a.resp.Header, a.head); {
	case m.Outcome == httpstatus.Unknown:
		return verdict{retry: m.Retry, unknown: true}
	case !doubt && !a.repeated, m.Replayed, status < 300:
		return verdict{retry: m.Retry}
	default:
		// A gateway may have sent this response, or the earlier attempt may have caused it ("locked", "exists").
		// If the server has recorded it as the outcome, the next attempt gets a replay.
		return verdict{retry: m.Retry || m.Outcome == httpstatus.Declined, unknown: true}
	}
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
