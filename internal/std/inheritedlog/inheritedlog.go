// Package inheritedlog provides the default logger for adapters. Adapters inherit the consumer's logger but are created
// before the consumer, so this logger's destination can be set later.
package inheritedlog

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
)

// New returns a logger that writes to [slog.Default] until [SetTarget] is called.
func New() *slog.Logger { return slog.New(&inheritedLoggerHandler{}) }

// SetTarget redirects all subsequent output from logger to target. It does nothing if logger already has a target or
// was not created by [New]. It is safe for concurrent use.
func SetTarget(logger, target *slog.Logger) {
	if h, ok := logger.Handler().(*inheritedLoggerHandler); ok {
		h.target.CompareAndSwap(nil, target)
	}
}

// TargetSetter returns a function that calls [SetTarget] on the given logger. Stores and senders expose this function
// as their InheritLogger capability, and the consumer calls it with its own logger.
func TargetSetter(logger *slog.Logger) func(*slog.Logger) {
	return func(target *slog.Logger) { SetTarget(logger, target) }
}

type inheritedLoggerHandler struct{ target atomic.Pointer[slog.Logger] }

func (h *inheritedLoggerHandler) delegate() slog.Handler {
	return cmp.Or(h.target.Load(), slog.Default()).Handler()
}

// Enabled implements [slog.Handler].
func (h *inheritedLoggerHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.delegate().Enabled(ctx, level)
}

// Handle implements [slog.Handler].
func (h *inheritedLoggerHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.delegate().Handle(ctx, r)
}

// WithAttrs implements [slog.Handler].
func (h *inheritedLoggerHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.delegate().WithAttrs(attrs)
}

// WithGroup implements [slog.Handler].
func (h *inheritedLoggerHandler) WithGroup(name string) slog.Handler {
	return h.delegate().WithGroup(name)
}
