//go:build long

package e2e_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A shutdown cancels twenty handlers whose side effects may already have started. The operations are neither marked as
// failed nor blindly rerun. Instead, the next worker's reconciler looks them up. Every message is eventually acked, and
// the interrupted runs do not count as attempts.
func TestCallsInterruptedByShutdownAreReconciled(t *testing.T) {
	for name, paid := range map[string]func(i int) bool{
		"all paid":  func(int) bool { return true },
		"half paid": func(i int) bool { return i%2 == 0 },
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				const n = 20
				b := newBank()
				h.Config.Recovery, h.Config.Dedupe.MaxAttempts, h.Config.Workers = b.lookup(maxLatency), 1, n
				h.SetCallHandler(func(ctx context.Context, key string, o order) (string, error) {
					canceled := func() error { <-ctx.Done(); return ctx.Err() }
					switch {
					case h.RunCount(idOf(ctx)) > 1:
						return b.call(ctx, key, succeeds)
					case paid(o.Amount):
						return b.call(ctx, key, canceled)
					}
					return "", canceled()
				})
				ids := make([]string, n)
				for i := range n {
					ids[i] = h.aws.sendKeyed(fmt.Sprint("k", i), fmt.Sprintf(`{"amount":%d}`, i))
				}
				w := h.StartWorker()
				elapse(10 * time.Second)
				if got := w.Health().Running; got != n {
					t.Fatalf("%d handlers are running before shutdown, want %d", got, n)
				}
				w.Stop()
				for i := range n {
					if rec := h.aws.wantState(keyOf(fmt.Sprint("k", i)), store.StateUnknown); rec.Retry.Attempt != 0 {
						t.Errorf("%s: got %d attempts, want 0 after an interrupted run", rec.Key.ID, rec.Retry.Attempt)
					}
				}
				if len(h.aws.deadLetters()) != 0 || len(h.aws.left()) != n {
					t.Errorf("%d dead letters and %d messages after shutdown, want 0 and %d",
						len(h.aws.deadLetters()), len(h.aws.left()), n)
				}
				h.RunWorkerFor(time.Hour)
				for i := range n {
					id, runs := fmt.Sprint("k", i), 2
					if paid(i) {
						runs = 1
					}
					if rec := h.aws.wantState(keyOf(id), store.StateCompleted); rec.Retry.Attempt != runs-1 {
						t.Errorf("%s: got %d attempts, want %d", id, rec.Retry.Attempt, runs-1)
					}
					h.WantRuns(id, runs)
					b.wantEffects(t, id, 1)
					es := h.EventsFor(ids[i])
					if last := es[len(es)-1]; last.Disposition != queue.Acked || last.Skipped != paid(i) {
						t.Errorf("%s: got %+v, want it acked, and skipped only if it was already paid", id, last)
					}
				}
				h.aws.wantEmpty()
			})
		})
	}
}
