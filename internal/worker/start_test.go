package worker_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

type spanKey struct{}

// What Start puts into the context is seen by the claim, the handler and Observe, and by no other message.
func TestStartReachesClaimHandlerAndObserve(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		seen := map[string]map[string]any{}
		note := func(ctx context.Context, id, where string) {
			r.Mu.Lock()
			defer r.Mu.Unlock()
			if seen[id] == nil {
				seen[id] = map[string]any{}
			}
			seen[id][where] = ctx.Value(spanKey{})
		}
		calls := map[string]int{}
		r.Config.Start = func(ctx context.Context, m *queue.Message) context.Context {
			r.Mu.Lock()
			defer r.Mu.Unlock()
			calls[m.ID]++
			return context.WithValue(ctx, spanKey{}, m.ID)
		}
		r.Config.Ledger.Observe = func(ctx context.Context, o dedupe.Observation) { note(ctx, o.Key.ID, o.Event) }
		r.Config.Observe = func(ctx context.Context, e consumer.Event) { note(ctx, e.Key.ID, "observe") }
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			note(ctx, op.Key().ID, "handler")
			return "done", nil
		}
		r.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
		r.Work(time.Second)
		for _, id := range []string{"a", "b"} {
			e := r.Told(seen[id]["observe"].(string))
			if len(e) != 1 || e[0].Key.ID != id {
				t.Fatalf("key %s was told with the context of %v", id, seen[id]["observe"])
			}
			for _, where := range []string{"claim", "handler", "complete"} {
				if got, want := seen[id][where], seen[id]["observe"]; got != want {
					t.Errorf("key %s, %s: got the context of %v, want %v", id, where, got, want)
				}
			}
			if n := calls[e[0].MessageID]; n != 1 {
				t.Errorf("Start was called %d times for %s, want once", n, id)
			}
		}
	})
}

// If Start returns an ended or nil context, or panics, the handler still runs and learns why it is cancelled.
func TestStartEndsNothing(t *testing.T) {
	for name, start := range map[string]func(context.Context, *queue.Message) context.Context{
		"cancelled": func(ctx context.Context, _ *queue.Message) context.Context {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			return ctx
		},
		"nil":   func(context.Context, *queue.Message) context.Context { return nil },
		"panic": func(context.Context, *queue.Message) context.Context { panic("boom") },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var cause reason
				r.Config.Start = start
				r.Handle = losing(&cause)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(time.Second)
				if took := w.Stop(); took != 15*time.Second {
					t.Errorf("the stop took %v, want the drain of 15s: the handler ended early", took)
				}
				if !errors.Is(cause.get(), dedupe.ErrDraining) {
					t.Errorf("the handler's context ended with %v, want ErrDraining", cause.get())
				}
			})
		})
	}
}
