package worker_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
)

// The queue delivers the oldest visible message first, so the due retries always stand before the new messages.
func TestUSR26_NewWorkDoesNotWaitBehindRetries(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 0
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasPrefix(op.Key().ID, "good") {
				return "done", nil
			}
			elapse(15 * time.Second)
			return "", errPlain
		}
		r.SendMany("bad", 200)
		defer r.Start().Stop()
		elapse(5 * time.Minute)
		r.SendMany("good", 20)
		elapse(16 * time.Second) // until a slot is free
		for i := range 20 {
			r.WantRuns(fmt.Sprint("good", i), 1)
		}
	})
}

func TestRetriesAreNotStarvedByNewWork(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 1
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if elapse(time.Second); op.Key().ID == "bad0" {
				return "", errPlain
			}
			return "done", nil
		}
		r.SendMany("bad", 1)
		r.SendMany("good", 200)
		r.Work(90 * time.Second)
		r.WantDead("m-bad0", deadletter.Exhausted)
	})
}
