package wiretap

import (
	"context"
	"net/http/httptrace"
)

type tapKey struct{}

// From returns the tap of a context, or nil.
func From(ctx context.Context) *Tap {
	t, _ := ctx.Value(tapKey{}).(*Tap)
	return t
}

// Unwatched returns a context whose requests no step counts or stops. The ledger makes its own calls with it, because
// an operation may run inside another operation's step.
//
// A trace that the application has added inside the step is lost, because httptrace has merged it with the tap's.
func Unwatched(ctx context.Context) context.Context {
	t := From(ctx)
	if t == nil {
		return ctx
	}
	return unwatched{ctx, t.foreign}
}

// ReadOnly is [Unwatched] for the application's requests that have no effect. They count only in [Counts].ReadOnly.
func ReadOnly(ctx context.Context) context.Context {
	t := From(ctx)
	if t == nil {
		return ctx
	}
	return httptrace.WithClientTrace(Unwatched(ctx), &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { t.count(func(c *Counts) { c.ReadOnly++ }) },
	})
}

type unwatched struct {
	context.Context //nolint:containedctx // It is a context.

	foreign *httptrace.ClientTrace
}

// Value knows the trace by its type, because httptrace keeps its key private.
func (u unwatched) Value(key any) any {
	switch v := u.Context.Value(key).(type) {
	case *httptrace.ClientTrace:
		return u.foreign
	case *Tap:
		return nil
	default:
		return v
	}
}
