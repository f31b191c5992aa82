// Package wiretap follows the HTTP requests that are made with a context.
//
// net/http and most SDKs repeat a request by themselves, and report only the last try. So "connection refused" or a
// status 429 can follow a try that has paid.
package wiretap

import (
	"context"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
)

// A Tap counts the tries of a step. It is safe for concurrent use.
type Tap struct {
	trace                 httptrace.ClientTrace
	tried, left, answered atomic.Int32
	triedAfterLeaving     atomic.Bool
}

type tapKey struct{}

// Watch returns a context whose requests are counted.
func Watch(ctx context.Context) (context.Context, *Tap) {
	t := &Tap{}
	t.trace.GetConn = func(string) {
		if t.tried.Add(1); t.left.Load() > 0 {
			t.triedAfterLeaving.Store(true)
		}
	}
	t.trace.GotConn = func(httptrace.GotConnInfo) { t.left.Add(1) } // No byte of a request leaves before this.
	t.trace.GotFirstResponseByte = func() { t.answered.Add(1) }
	return context.WithValue(httptrace.WithClientTrace(ctx, &t.trace), tapKey{}, t), t
}

// From returns the tap of a context, or nil.
func From(ctx context.Context) *Tap {
	t, _ := ctx.Value(tapKey{}).(*Tap)
	return t
}

// Left reports whether a try got a connection.
func (t *Tap) Left() bool { return t.left.Load() > 0 }

// NeverLeft reports whether net/http tried to send a request, and no try got a connection.
func (t *Tap) NeverLeft() bool { return t.tried.Load() > 0 && !t.Left() }

// Doubt says why the error of the last try cannot prove that nothing happened, or returns "".
// An earlier try counts even if it was answered, because a trace shows no status.
func (t *Tap) Doubt() string {
	switch left := t.left.Load(); {
	case left > 1:
		return fmt.Sprintf("%d requests left in one step", left)
	case t.triedAfterLeaving.Load():
		return "an earlier request of the step has left"
	case left > t.answered.Load():
		return "the request left and got no answer"
	}
	return ""
}
