package consumer

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/latelog"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/wrapper"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// shareLogger warns if a wrapper is in the way, because the wrapped part would log elsewhere.
func shareLogger[Part any](l *slog.Logger, part Part) {
	if p, ok := any(part).(latelog.Inheritor); ok {
		p.InheritLogger(l)
	}
	if err := wrapper.Check(part, reflect.TypeFor[latelog.Inheritor]()); err != nil && l != slog.Default() {
		l.Warn("a wrapped part does not get this logger; embed its concrete type, or pass InheritLogger on", "err", err)
	}
}

// logStart says what the worker is connected to, and starts the summaries. A silent worker would look dead.
func (c *Consumer) logStart(ctx context.Context) {
	if c.log.Handler() == slog.DiscardHandler {
		return
	}
	shared := c.unrouted
	store := fmt.Sprintf("%T", shared.ledger.Store())
	if s, ok := shared.ledger.Store().(fmt.Stringer); ok {
		store = s.String()
	}
	asks := slices.IndexFunc(c.routes, func(r *route) bool { return r.reconciler != nil })
	attrs := []any{
		"from", cmp.Or(shared.cfg.Source.Describe().Name, fmt.Sprintf("%T", shared.cfg.Source)),
		"workers", c.worker.Config().Workers, "store", store, "finders", asks >= 0,
	}
	if asks >= 0 { // Its finders answer only for this source.
		attrs = append(attrs, "source", c.routes[asks].cfg.Ledger.Source)
	}
	c.log.InfoContext(ctx, "receiving", attrs...)
	c.worker.Go(func(stop context.Context) {
		for retry.Sleep(stop, time.Minute) {
			c.logSummary(stop)
		}
	})
}

// summary counts each delivery once, until the next summary line.
type summary struct {
	completed, duplicates, unknown, returned, deadLettered, ignored atomic.Int64

	first sync.Once
}

func (c *Consumer) logSummary(ctx context.Context) {
	s := &c.summary
	completed, duplicates, unknown := s.completed.Swap(0), s.duplicates.Swap(0), s.unknown.Swap(0)
	returned, dead, ignored := s.returned.Swap(0), s.deadLettered.Swap(0), s.ignored.Swap(0)
	if completed+duplicates+unknown+returned+dead+ignored > 0 {
		c.log.InfoContext(ctx, "deliveries in the last minute", "completed", completed, "duplicates", duplicates,
			"unknown", unknown, "returned", returned, "dead_lettered", dead, "ignored", ignored)
	}
}

func (j *job) addToSummary(ctx context.Context) {
	switch e, s := &j.Event, &j.c.summary; {
	case e.PathCheck:
	case e.Ignored:
		s.ignored.Add(1)
	case e.Disposition == queue.Acked && e.Ran:
		s.completed.Add(1)
		s.first.Do(func() {
			j.route.log.InfoContext(ctx, "completed the first operation since the start", "key_hash", j.KeyHash())
		})
	case e.Disposition == queue.Acked:
		s.duplicates.Add(1)
	case e.Disposition == queue.DeadLettered:
		s.deadLettered.Add(1)
	case j.history.State == store.StateUnknown:
		s.unknown.Add(1)
	default:
		s.returned.Add(1)
	}
}
