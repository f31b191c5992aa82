// Package strictcheck tells a source's startup check that the consumer's work must be neither repeated nor lost. The
// check then also rejects the settings that only a repeatable job can tolerate.
//
// The flag is a context value so that it passes through a wrapped source, and so that it does not apply to the tools or
// to the checks with which a running worker refreshes its settings.
package strictcheck

import "context"

type contextKey struct{}

// With returns a context that requests the strict check.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, contextKey{}, true) }

// IsRequested reports whether ctx requests the strict check.
func IsRequested(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
