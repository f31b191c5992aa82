package engine

import (
	"context"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
)

// This file reports a step that tried to send more than one HTTP request.
//
// A request to a second host stays blocked, because a login or a second write looks exactly like a failover, which
// would pay twice. However, a lookup that finds the first request completes the step without the second, and a login
// keeps the payment from ever being sent. No correct program does this, so a single case pages.

const (
	// reasonSecondRequest fits within [rules.MaxReasonBytes].
	reasonSecondRequest = "blocked a second HTTP request in this step, because it could pay twice; " +
		"use provider.NewHTTPClient, and turn off SDK retries, failovers and redirects; " +
		"give provider.ReadOnly(ctx) only to a login or a read, never to the payment; " +
		"to answer a provider's challenge, see docs/providers.md#answer-a-challenge"
	secondHostAdvice = "give provider.ReadOnly(ctx) only to a login or a read, never to the payment; " +
		"give a second write its own step; use provider.NewHTTPClient, and turn off SDK retries, failovers and " +
		"redirects; see docs/pitfalls.md#a-request-to-a-second-host"
)

// blockedRequestReason returns the reason to record for a step whose second request was blocked.
func blockedRequestReason(requests httpretryguard.RequestCounts) string {
	if requests.SecondHost == "" {
		return reasonSecondRequest
	}
	return "blocked a second HTTP request in this step, to " + requests.SecondHost + " after one to " + requests.Host +
		"; " + secondHostAdvice
}

// reportExtraRequests logs a guarded step that attempted more than one request. The step's error is not enough, because
// RedactErrors would hide it.
func (op *Operation) reportExtraRequests(
	ctx context.Context, name string, requests httpretryguard.RequestCounts, succeeded bool,
) {
	switch reason := requests.InDoubtReasonIgnoringReads(); {
	case requests.SecondHost != "":
		op.mu.Lock()
		op.steps.blockedHost = requests.SecondHost
		op.mu.Unlock()
		op.logger().ErrorContext(ctx, "blocked a second HTTP request to another host, "+
			"and the step may complete without it; "+secondHostAdvice,
			"alert", sentinel.AlertFailing, "cause", outcome.IncidentSecondHost.String(),
			"step", name, "host", requests.Host, "blocked_host", requests.SecondHost)
	case requests.Blocked:
		op.logger().WarnContext(ctx, reasonSecondRequest, "step", name)
	case succeeded && reason != "":
		op.logger().WarnContext(ctx, "a step may have taken effect twice: make one request in a step, "+
			"and fetch tokens with provider.ReadOnly", "step", name, "why", reason)
	// Every request was marked read-only, which may include the payment itself. Read-only requests are never blocked,
	// so the payment could have been repeated.
	case succeeded && requests.Sent == 0 && requests.ReadOnly > 1:
		op.logger().WarnContext(ctx, "a step may have taken effect twice: all its requests used provider.ReadOnly; "+
			"use the step's own context for the request that has the side effect", "step", name)
	}
}

// blockedHost returns the second host that a step of this attempt was kept from calling, or "".
func (op *Operation) blockedHost() string {
	op.mu.Lock()
	defer op.mu.Unlock()
	return op.steps.blockedHost
}

// secondHostIncident returns the incident for an attempt that ev ends, if one of its steps called a second host.
func secondHostIncident(ev rules.Event) outcome.Incident {
	if rules.BlockedHostOf(ev) == "" {
		return 0
	}
	return outcome.IncidentSecondHost
}
