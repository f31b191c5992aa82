package client

import (
	"crypto/tls"
	"errors"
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

func (a attempt) retryAfter() time.Duration {
	if a.resp == nil {
		return 0
	}
	return httpstatus.RetryAfter(a.resp.Header)
}
