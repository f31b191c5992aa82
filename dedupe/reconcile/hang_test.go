package reconcile_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// One question that hangs keeps one goroutine for itself and nothing else: others go on being settled, and its record
// is asked about again when it has returned.
func TestAQuestionThatHangsIsNotPutAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, memory.New(), marked)
		hang := make(chan struct{})
		var asked atomic.Int64
		by := lookUp(func(_ context.Context, q reconcile.Question) (string, bool, error) {
			if q.Operation == keyOf("hangs") {
				asked.Add(1)
				<-hang
			}
			return "", false, nil
		})
		r := newRunner(t, l, by, with(func(c *config) { c.AskWorkers = 1 }))
		defer running(t, r)()
		suspects(t, l, "hangs")
		for i := range 48 {
			time.Sleep(time.Hour)
			suspects(t, l, i)
			time.Sleep(10 * time.Minute)
			if got := stateOf(t, l, i); got != store.StateRetryable {
				t.Fatalf("%v after %d h, want retryable: %+v", got, i, r.Counts())
			}
		}
		if n := r.Counts().HungNow; n != 1 || asked.Load() != 1 {
			t.Errorf("%d questions hang of %d that were put, want one", n, asked.Load())
		}
		close(hang)
		time.Sleep(2 * time.Hour)
		if got := stateOf(t, l, "hangs"); got != store.StateRetryable || asked.Load() != 2 {
			t.Errorf("%v after %d questions, want retryable by a second one", got, asked.Load())
		}
	})
}
