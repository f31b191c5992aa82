package worker_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// named is a source that can say what it is.
type named struct{ queue.Source }

func (named) Describe() queue.Traits { return queue.Traits{Name: "the queue refunds"} }

func nobodyKnows(context.Context, reconcile.Question) (reconcile.Answer, error) {
	return reconcile.StillUnknown("ask again"), nil
}

// Even on an empty queue, a worker logs that it has started and who resolves unknown outcomes.
func TestAWorkerSaysThatItReceives(t *testing.T) {
	t.Parallel()
	for by, reconciler := range map[string]reconcile.Reconciler{
		"reconciler=false": nil, "reconciler=true": reconcile.LookUp(nobodyKnows),
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			var log workertest.Page
			r.Source, r.Config.Logger, r.Config.Reconciler = named{r.Queue}, slog.New(slog.NewTextHandler(&log, nil)),
				reconciler
			if reconciler != nil {
				r.Config.Reconcile = reconcile.Config{ProviderTimeout: time.Second, AskAfter: time.Minute}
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
