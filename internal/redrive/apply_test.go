package redrive_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// forEach applies a function to all of the redriver's dead letters, and returns their ids in order of success.
func (b fixture) forEach(
	ctx context.Context, r redrive.Redriver, perSecond float64, apply func(ctx context.Context, id string) error,
) (done []string, _ error) {
	batch := must(b.deadLetters().ReceiveDeadLetters(ctx, r, selectJobs()))
	var mu sync.Mutex
	prepare := func(ctx context.Context, l redrive.DeadLetter) error { return apply(ctx, l.Message.ID) }
	action := redrive.NewAction(prepare, func(_ context.Context, l redrive.DeadLetter) error {
		mu.Lock()
		defer mu.Unlock()
		done = append(done, l.Message.ID)
		return nil
	})
	err := batch.Apply(ctx, action, batch.DeadLetters, perSecond, stopOnError)
	return done, err
}

func stopOnError(_ redrive.DeadLetter, err error) error { return err }

func TestOnlyUnrelatedDeadLettersOvertakeEachOther(t *testing.T) {
	for name, c := range map[string]struct {
		relate func(r *redrive.Redriver, first, last *queue.Message)
		want   string
	}{
		"unrelated": {func(*redrive.Redriver, *queue.Message, *queue.Message) {}, "2 1 0"},
		"group":     {func(_ *redrive.Redriver, a, b *queue.Message) { a.Group, b.Group = "g", "g" }, "1 0 2"},
		"key":       {func(_ *redrive.Redriver, a, b *queue.Message) { b.Identity = a.Identity }, "1 0 2"},
		"partition": {func(r *redrive.Redriver, _, _ *queue.Message) { r.HoldTime = 0 }, "0 1 2"},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			q := newDistantDLQ(3)
			r := q.redriver()
			c.relate(&r, q.waiting[0], q.waiting[2])
			done := must(b.forEach(t.Context(), r, 0, func(_ context.Context, id string) error {
				time.Sleep(time.Duration('9'-id[0]) * time.Second) // Earlier dead letters take longer.
				return nil
			}))
			basetest.WantEqual(t, name, strings.Join(done, " "), c.want)
		})
	}
}

func TestRateAllowsNoBurstAfterAStall(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		resumeAt := time.Now().Add(time.Minute)
		var burst atomic.Int32
		must(b.forEach(t.Context(), newDistantDLQ(30).redriver(), 2, func(context.Context, string) error {
			time.Sleep(time.Until(resumeAt))
			if time.Since(resumeAt) < time.Second {
				burst.Add(1)
			}
			return nil
		}))
		if n := burst.Load(); n > 5 { // Two stalled calls, one stored tick and two new ones.
			t.Errorf("got %d calls in the second after the stall, want at most 5", n)
		}
	})
}

func TestStartedCallsFinishAfterAnErrorOrACancellation(t *testing.T) {
	for _, want := range []error{errDown, context.Canceled} {
		withFixture(t, func(t *testing.T, b fixture) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done, err := b.forEach(ctx, newDistantDLQ(30).redriver(), 0, func(ctx context.Context, id string) error {
				time.Sleep(time.Second)
				switch id {
				case "0":
					if errors.Is(want, context.Canceled) {
						cancel()
					}
					return errDown
				case "1": // This call hangs until its grace period ends.
					<-ctx.Done()
				}
				time.Sleep(time.Second)
				return ctx.Err()
			})
			if len(done) != 14 || !errors.Is(err, want) {
				t.Errorf("got %d finished calls and %v, want 14 and %v", len(done), err, want)
			}
		})
	}
}
