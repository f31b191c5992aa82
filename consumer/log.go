package consumer

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/wrapper"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A LogInheritor is a source, store or sender that can use the consumer's logger.
type LogInheritor interface {
	// InheritLogger is called by [New] if [Config].Logger is set. A part that has a logger already keeps it.
	// Consumers may share a store or sender, so the call may come while the part is in use.
	InheritLogger(l *slog.Logger)
}

// shareLogger warns if a wrapper is in the way, because the wrapped part's own warnings would be lost.
func shareLogger[Part any](l *slog.Logger, part Part) {
	if l.Handler() == slog.DiscardHandler {
		return
	}
	if p, ok := any(part).(LogInheritor); ok {
		p.InheritLogger(l)
	}
	if err := wrapper.Check(part, reflect.TypeFor[LogInheritor]()); err != nil {
		l.Warn("a wrapped part logs only if it has its own Logger; embed its concrete type, or pass InheritLogger on",
			"err", err)
	}
}

// logStart says what the worker is connected to, and starts the summaries. A silent worker would look dead.
func (c *Consumer) logStart(ctx context.Context) {
	if c.log.Handler() == slog.DiscardHandler {
		return
	}
	store := fmt.Sprintf("%T", c.ledger.Store())
	if s, ok := c.ledger.Store().(fmt.Stringer); ok {
		store = s.String()
	}
	c.log.InfoContext(ctx, "receiving", "from", cmp.Or(c.cfg.Source.Describe().Name, fmt.Sprintf("%T", c.cfg.Source)),
		"workers", c.worker.Config().Workers, "store", store, "reconciler", c.reconciler != nil)
	c.worker.Go(func(stop context.Context) {
		for s := &c.summary; retry.Sleep(stop, time.Minute); {
			c.log.InfoContext(stop, "deliveries in the last minute",
				"completed", s.completed.Swap(0), "duplicates", s.duplicates.Swap(0), "unknown", s.unknown.Swap(0),
				"returned", s.returned.Swap(0), "dead_lettered", s.deadLettered.Swap(0))
		}
	})
}

// summary counts each delivery once, until the next summary line.
type summary struct {
	completed, duplicates, unknown, returned, deadLettered atomic.Int64

	first sync.Once
}

func (j *job) addToSummary(ctx context.Context) {
	switch e, s := &j.Event, &j.c.summary; {
	case e.PathCheck:
	case e.Disposition == queue.Acked && e.Ran:
		s.completed.Add(1)
		s.first.Do(func() {
			j.c.log.InfoContext(ctx, "completed the first operation since the start", "key_hash", j.KeyHash())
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

func (j *job) logDeadLetter(ctx context.Context, d queue.Disposal) {
	args := []any{
		"message_id", j.Message.ID, "key_hash", d.KeyHash, "reason", d.Reason, "attempts", d.Attempts,
		"state", j.history.State.String(), "in_doubt", j.history.InDoubt, "finished", j.history.Finished,
		"redrive", j.history.Redrive,
	}
	if !mayQuotePayload(d.Reason) {
		args = append(args, "detail", d.Detail)
	}
	j.c.log.WarnContext(ctx, "dead letter", args...)
}

// mayQuotePayload reports whether a dead letter's detail can come from the application's handler or decoder.
// Such a detail must not be logged.
func mayQuotePayload(reason string) bool {
	switch reason {
	case deadletter.MissingKey, deadletter.MalformedKey, deadletter.MissingTenant, deadletter.OlderThanWindow,
		deadletter.MalformedCreated, deadletter.UnknownScheme, deadletter.KeyReuse,
		deadletter.SharedName, deadletter.OutgoingLost, deadletter.OutgoingUnsent:
		return false
	}
	return true
}
