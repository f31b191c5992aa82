package consumertest

import (
	"context"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/wiretap"
)

// This file finds a step whose function uses the handler's context in place of its own. Such a step cannot stop its
// client's retry. No crash shows that, because a fake provider gives the client no reason to retry.

// countRequests counts the HTTP requests that leave with the returned context, or with one that is derived from it.
func countRequests(ctx context.Context, count *atomic.Int64) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { count.Add(1) },
	})
}

// watchRequests returns the step's context, and a function that judges the step's requests after it has returned.
func (p *process) watchRequests(ctx context.Context, step string) (_ context.Context, judge func()) {
	operation := *p.operation.Load()
	if !engine.PlanOf(recoveryOf(operation, p.cfg)).StopsRepeats(operation, step) {
		return ctx, func() {}
	}
	var own atomic.Int64
	before := p.requests.Load()
	return countRequests(ctx, &own), func() {
		// The handler's count includes the step's requests. It is read first, because it is raised last.
		all := p.requests.Load() - before
		readOnly := int64(wiretap.From(ctx).Counts().ReadOnly)
		if own.Load() == 0 && all > readOnly {
			p.mistake.Store(new(fmt.Errorf("the step %s made its HTTP request with the handler's context, "+
				"so it cannot stop a retry that pays twice; use the context that the step's function gets, "+
				"as in func(ctx context.Context, key string)", step)))
		}
	}
}
