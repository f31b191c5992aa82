// Package latelog is the default logger of adapters, which are opened before the consumer whose logger they inherit.
package latelog

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

// maxEarly bounds the memory of a logger that is never bound.
const maxEarly = 16

// New returns a logger that keeps its first warnings and errors until [Bind] is called.
// Loggers derived from it with With or WithGroup before that stay silent.
func New() *slog.Logger { return slog.New(&handler{}) }

// Bind sends the kept and all later records of late to target.
// It does nothing if late is bound already or does not come from [New]. It is safe for concurrent use.
func Bind(late, target *slog.Logger) {
	h, ok := late.Handler().(*handler)
	if !ok || target == nil || !h.target.CompareAndSwap(nil, target) {
		return
	}
	h.mu.Lock()
	early := h.early
	h.early = nil
	h.mu.Unlock()
	ctx := context.Background()
	for _, r := range early {
		if target.Enabled(ctx, r.Level) {
			_ = target.Handler().Handle(ctx, r) // slog.Logger ignores this error too.
		}
	}
}

type handler struct {
	target atomic.Pointer[slog.Logger]

	mu    sync.Mutex
	early []slog.Record
}

func (h *handler) next() slog.Handler {
	if target := h.target.Load(); target != nil {
		return target.Handler()
	}
	return slog.DiscardHandler
}

// Enabled implements [slog.Handler].
func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.target.Load() == nil && level >= slog.LevelWarn || h.next().Enabled(ctx, level)
}

// Handle implements [slog.Handler].
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	h.mu.Lock()
	next := h.next()
	if next == slog.DiscardHandler && len(h.early) < maxEarly {
		h.early = append(h.early, r.Clone())
	}
	h.mu.Unlock()
	return next.Handle(ctx, r)
}

// WithAttrs implements [slog.Handler].
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler { return h.next().WithAttrs(attrs) }

// WithGroup implements [slog.Handler].
func (h *handler) WithGroup(name string) slog.Handler { return h.next().WithGroup(name) }
