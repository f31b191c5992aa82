package worker_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A stopping worker logs what it is waiting for.
func TestDrainTellsItsProgress(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log basetest.Page
		r.Config.Logger, r.Config.Workers, r.Config.Drain = slog.New(slog.NewTextHandler(&log, nil)), 3, 23*time.Second
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, o order) (string, error) {
			return "done", wait(ctx, time.Duration(o.Amount)*time.Second)
		}
		for i, amount := range []int{60, 8, 13} {
			r.Queue.Send(message(fmt.Sprint("k", i), fmt.Sprintf(`{"amount":%d}`, amount)))
		}
		w := r.Start()
		elapse(time.Second)
		r.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`)) // which wait
		elapse(time.Microsecond)
		w.Stop()
		text := log.String()
		for _, want := range []string{
			`msg="stopping: nothing more is received or started" operation=pay`,
			`msg="stopping: waiting for handlers" operation=pay running=3 held=3 left=18s then="their contexts end" ` +
				`oldest_runs_for=6s oldest_key_hash=`,
			`running=2 held=2 left=13s`,
			`running=1 held=1 left=8s`,
			`running=1 held=1 left=3s`,
			`msg=stopped operation=pay took=23s held=0 received=5 acked=2 nacked=3 abandoned=0 dead_lettered=0`,
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the log does not say %s:\n%s", want, text)
			}
		}
		if strings.Contains(text, "is left behind") {
			t.Errorf("the log warns of a handler that has returned:\n%s", text)
		}
		if n := strings.Count(text, "waiting for handlers"); n != 4 {
			t.Errorf("told %d times, want 4:\n%s", n, text)
		}
	})
}

func TestDrainTellsWhatIsLeftBehind(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log basetest.Page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		release := make(chan struct{})
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			<-release
			return "too late", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		w.Stop()
		for _, want := range []string{
			`left=2s then="they are left behind"`,
			`WARN msg="stopping: a running handler is left behind, and its effect may still happen" operation=pay ` +
				`key_hash=`,
			`msg=stopped operation=pay took=22s held=0 received=1 acked=0 nacked=0 abandoned=1 dead_lettered=0`,
		} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log does not say %s:\n%s", want, log.String())
			}
		}
		r.WantState("k", store.StateInProgress)
		close(release)
	})
}

// named is a source that can say what it is.
type named struct{ queue.Source }

func (named) Describe() queue.Traits { return queue.Traits{Name: "the queue refunds"} }

// Even on an empty queue, a worker logs that it has started and who resolves unknown outcomes.
func TestAWorkerSaysThatItReceives(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"finders=false", "finders=true"} {
		inBubble(t, func(t *testing.T, r *rig) {
			var log basetest.Page
			r.Source, r.Config.Logger = named{r.Queue}, slog.New(slog.NewTextHandler(&log, nil))
			if by == "finders=true" {
				r.LookUp(workertest.Finds(false, nil))
			}
			r.Work(time.Minute)
			want := `level=INFO msg=receiving operation=pay from="the queue refunds" workers=`
			got := log.String()
			if strings.Count(got, "msg=receiving") != 1 || !strings.Contains(got, want) || !strings.Contains(got, by) {
				t.Errorf("got %s, want once %s and %q", got, want, by)
			}
		})
	}
}
